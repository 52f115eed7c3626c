/// The users of a block device or image file, in words, for the message that refuses to use it as well.
#pragma once

#include <string>
#include <vector>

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

/// What the path of a block device stands for: behind a loop device the file or the name that was told when it was
/// attached, else itself.
std::string behind_loop_device(const std::string& path);
/// The same, but only for the stand-in loop device of a mount, which has none of the volume's contents.
std::string behind_stand_in(const std::string& path);

}  // namespace corral
