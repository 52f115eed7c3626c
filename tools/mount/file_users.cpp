#include "tools/mount/file_users.h"

#include <algorithm>
#include <set>

#include <fcntl.h>
#include <sys/sysmacros.h>

namespace corral {

/// statx(2) fails once a lookup has found the file's new generation (fuse_make_bad() in fuse_iget()), but fdinfo still
/// has the number.
std::optional<BlockNo> inode_behind(const ScannedProcess& process, dev_t device, const std::string& link) {
  const ScannedProcess::Descriptor descriptor = process.descriptor(link);
  const auto mount = std::ranges::find(process.mounts(), descriptor.mount, &MountEntry::id);
  if (descriptor.inode != 0 && mount != process.mounts().end())
    return makedev(mount->device_major, mount->device_minor) == device ? std::optional(BlockNo(descriptor.inode))
                                                                       : std::nullopt;
  return process.file_on(device, link).transform([](const ScannedProcess::File& file) { return BlockNo(file.inode); });
}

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

std::vector<FileUser> writers_of_files(KernelMount::DeviceNumber mount, const std::vector<BlockNo>& inodes) {
  const std::set<BlockNo> wanted(inodes.begin(), inodes.end());
  return find_processes([device = makedev(mount.major, mount.minor), wanted](const ScannedProcess& process) {
    return std::ranges::any_of(process.descriptors(), [&](const std::string& link) {
      if ((process.descriptor(link).flags & O_ACCMODE) == O_RDONLY) return false;
      const std::optional<BlockNo> inode = inode_behind(process, device, link);
      return inode && wanted.contains(*inode);
    });
  });
}

}  // namespace corral
