#include "tools/mount/file_users.h"

#include <algorithm>
#include <set>

#include <fcntl.h>
#include <sys/sysmacros.h>

namespace corral {

namespace {
/// statx(2) fails once a lookup has found the file's new generation (fuse_make_bad() in fuse_iget()), but fdinfo still
/// has the number. The server replies at once to the request that audit adds to a statx(2)
/// (Dispatcher::is_audit_that_would_wait()).
std::optional<BlockNo> inode_of(const ScannedProcess& process, dev_t device, const std::string& link,
                                const ScannedProcess::Descriptor& descriptor) {
  const auto mount = std::ranges::find(process.mounts(), descriptor.mount, &MountEntry::id);
  if (descriptor.inode != 0 && mount != process.mounts().end())
    return makedev(mount->device_major, mount->device_minor) == device ? std::optional(BlockNo(descriptor.inode))
                                                                       : std::nullopt;
  return process.file_on(device, link).transform([](const ScannedProcess::File& file) { return BlockNo(file.inode); });
}
}  // namespace

std::optional<BlockNo> inode_behind(const ScannedProcess& process, dev_t device, const std::string& link) {
  return inode_of(process, device, link, process.descriptor(link));
}

std::vector<FileUser> users_of_files(KernelMount::DeviceNumber mount, const std::vector<BlockNo>& files, FileUse use) {
  const std::set<BlockNo> inodes(files.begin(), files.end());
  return find_processes([device = makedev(mount.major, mount.minor), inodes, use](const ScannedProcess& process) {
    const auto is_open = [&](const std::string& link) {
      const ScannedProcess::Descriptor descriptor = process.descriptor(link);
      if (use == FileUse::writing && (descriptor.flags & O_ACCMODE) == O_RDONLY) return false;
      const std::optional<BlockNo> inode = inode_of(process, device, link, descriptor);
      return inode && inodes.contains(*inode);
    };
    // A mapping keeps its file open, with its locks, after the descriptor is closed.
    const auto is_mapped = [&](const ScannedProcess::Mapping& mapping) {
      return (use == FileUse::any || mapping.writes_file) && mapping.device == device &&
             inodes.contains(BlockNo(mapping.inode));
    };
    return std::ranges::any_of(process.descriptors(), is_open) || std::ranges::any_of(process.mappings(), is_mapped);
  });
}

}  // namespace corral
