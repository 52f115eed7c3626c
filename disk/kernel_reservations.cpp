#include "disk/kernel_reservations.h"

#include <algorithm>
#include <filesystem>
#include <vector>

#include <fcntl.h>
#include <sys/stat.h>

#include "base/file_descriptor.h"
#include "disk/dm/disks_beneath.h"
#include "disk/host_share_locks.h"
#include "disk/nvme/nvme_passthrough.h"
#include "disk/nvme/nvme_reservations.h"
#include "disk/part_reservations.h"
#include "disk/scsi/path_reservations.h"
#include "disk/scsi/sg_transport.h"

namespace corral {

namespace {
FileDescriptor open_again(const std::string& path) {
  FileDescriptor writable(open(path.c_str(), O_RDWR | O_CLOEXEC));
  return writable ? std::move(writable) : FileDescriptor(open(path.c_str(), O_RDONLY | O_CLOEXEC));
}

/// The kernel writes "!" where the name under /dev has a "/".
std::string path_of(std::string name) {
  std::ranges::replace(name, '!', '/');
  return "/dev/" + name;
}

/// Of a whole disk by the devices that take its commands; null where they take none.
std::unique_ptr<Reservations> open_disk(EventLoop& loop, const std::vector<std::string>& names) {
  std::vector<std::unique_ptr<scsi::Transport>> paths;
  for (const std::string& name : names) {
    FileDescriptor device = open_again(name);
    if (!device) return nullptr;
    if (names.size() == 1 && NvmePassthrough::is_namespace(device.get()))
      return std::make_unique<NvmeReservations>(loop.executor(),
                                                std::make_unique<NvmePassthrough>(loop, std::move(device), name));
    if (!SgTransport::takes_commands(device.get())) return nullptr;
    paths.push_back(std::make_unique<SgTransport>(loop, std::move(device), name));
  }
  if (paths.empty()) return nullptr;
  return std::make_unique<PathReservations>(loop.executor(), std::move(paths));
}

std::vector<std::string> paths_of(const DiskBeneath& disk) {
  std::vector<std::string> names(disk.paths.size());
  std::ranges::transform(disk.paths, names.begin(), path_of);
  return names;
}

Result<SharedDisk> open_shared_disk(EventLoop& loop, const DiskBeneath& disk) {
  SharedDisk opened{.identity = disk.identity,
                    .name = path_of(disk.name),
                    .reservations = open_disk(loop, paths_of(disk)),
                    .share = nullptr};
  if (!opened.reservations)
    return fail(EOPNOTSUPP, "{} cannot be opened, or takes no commands for reservations", opened.name);
  std::string name = opened.name.substr(sizeof("/dev/") - 1);
  opened.share = std::make_unique<HostShareLocks>([name] { return open_in_devtmpfs(name); });
  return opened;
}
}  // namespace

std::unique_ptr<Reservations> open_kernel_reservations(EventLoop& loop, int descriptor, const std::string& name) {
  struct stat status{};
  if (fstat(descriptor, &status) != 0 || !S_ISBLK(status.st_mode)) return nullptr;
  const dev_t device = status.st_rdev;
  // Before any command: a map that is one segment passes NVMe's on, and they would be about the whole namespace
  // (dm_blk_ioctl() in drivers/md/dm.c).
  if (is_part_of_disks(device))
    return std::make_unique<PartReservations>(
        [device] { return disks_beneath(device); },
        [&loop](const DiskBeneath& disk) { return open_shared_disk(loop, disk); });
  const auto disks = disks_beneath(device);
  const bool is_multipath = disks && disks->front().paths != std::vector{disks->front().name};
  return open_disk(loop, is_multipath ? paths_of(disks->front()) : std::vector{name});
}

}  // namespace corral
