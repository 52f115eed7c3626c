#include "tools/mount/file_users.h"

#include <algorithm>

#include <sys/sysmacros.h>

namespace corral {

/// The server replies at once to the request that audit adds to a statx(2) (Dispatcher::is_audit_that_would_wait()).
std::vector<FileUser> users_of_files(KernelMount::DeviceNumber mount, const std::vector<std::uint64_t>& inodes) {
  return find_processes([device = makedev(mount.major, mount.minor), inodes](const ScannedProcess& process) {
    const auto is_open = [&](const std::string& link) {
      const std::optional<ScannedProcess::File> file = process.file_on(device, link);
      return file && std::ranges::count(inodes, file->inode) != 0;
    };
    // A mapping keeps its file open, with its locks, after the descriptor is closed.
    const auto is_mapped = [&](const ScannedProcess::Mapping& mapping) {
      return mapping.device == device && std::ranges::count(inodes, mapping.inode) != 0;
    };
    return std::ranges::any_of(process.descriptors(), is_open) || std::ranges::any_of(process.mappings(), is_mapped);
  });
}

}  // namespace corral
