/// Finds the local processes that have files of a mount open, without touching the mount, which may be hung.
#pragma once

#include <cstdint>
#include <filesystem>
#include <string>
#include <vector>

#include <sys/types.h>

#include "tools/mount/kernel_mount.h"

namespace corral {

struct FileUser {
  pid_t process = 0;
  std::string name;  ///< the command name
};

/// Returns the processes that have one of these inodes open or mapped, in any mount namespace, even on a dead or
/// detached mount. Kernel threads such as nfsd are not found. This scans /proc, so call it on a helper thread.
std::vector<FileUser> users_of_files(KernelMount::DeviceNumber mount, const std::vector<std::uint64_t>& inodes);

/// The inode number behind a link in /proc, or 0 if the file is on another filesystem.
std::uint64_t inode_behind(const std::filesystem::path& link, KernelMount::DeviceNumber mount);

}  // namespace corral
