/// The users of a block device or image file, in words, for the message that refuses to use it as well.
#pragma once

#include <string>
#include <vector>

#include <sys/types.h>

#include "base/mount_table.h"

namespace corral {

/// For example "mounted on /srv/data" or "locked by process 4711 (mount.corral)"; several are joined with ", ". Empty
/// if nothing is found: the kernel does not tell everything, and not everything to everybody.
std::string describe_users(int descriptor);

/// The processes of this container that are seen to have locked the file (flock(2)), by their numbers.
std::vector<std::string> locking_processes(int descriptor);
/// "process 4711 (mount.corral)"
std::string describe_process(const std::string& number);

/// True if no living process is seen to have locked the file (flock(2)). If it is locked all the same, the processes
/// that did it have ended or were killed, and the kernel drops the locks when it is done with what they had begun; or
/// they live in another container, which looks the same in this one.
bool is_locked_by_nobody_alive(int descriptor);

/// The loop device that has the file as its backing, such as "/dev/loop3"; empty if none has.
std::string find_loop_device(int descriptor);

/// Whether the mount has this block device. A mount on a stand-in has another number, and only shows the device's name.
bool is_mount_of(const MountEntry& mount, dev_t device);

/// The name for a stand-in's backing file from which the functions below can tell the volume's device, file or URL.
std::string stand_in_file_name(const std::string& volume);
/// The file or volume that a loop device's backing_file in /sys stands for. Empty if a stand-in does not tell.
std::string behind_backing_file(const std::string& backing);
/// What the path of a block device stands for: behind a loop device the file or the name that was told when it was
/// attached, else itself.
std::string behind_loop_device(const std::string& path);
/// The same, but only for the stand-in loop device of a mount, which has none of the volume's contents.
std::string behind_stand_in(const std::string& path);

}  // namespace corral
