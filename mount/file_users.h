/// Which processes of this host have files of a mount open, without asking the mount, which may not answer.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include <sys/types.h>

#include "mount/kernel_mount.h"

namespace corral {

struct FileUser {
  pid_t process = 0;
  std::string name;  ///< of its program
};

/// Those that have one of the files open or mapped that stat(2) gives these inode numbers, in whatever mount namespace,
/// also of a mount that is dead or detached. Threads of the kernel (an NFS server) are not seen. Takes as long as it
/// takes to go through /proc: for helper threads.
std::vector<FileUser> users_of_files(KernelMount::DeviceNumber mount, const std::vector<std::uint64_t>& inodes);

}  // namespace corral
