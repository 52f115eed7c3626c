#include "base/disk/kernel_reservations.h"

#include <algorithm>

#include <sys/stat.h>

#include "base/disk/dm/mapped_writers.h"
#include "base/disk/dm/underlying_disks.h"
#include "base/disk/host_share_locks.h"
#include "base/disk/multipath/kernel_paths.h"
#include "base/disk/multipath/multipath_reservations.h"
#include "base/disk/part_reservations.h"
#include "base/first_line.h"
#include "base/process/host_names.h"

namespace corral {

namespace {
/// The kernel writes "!" where the name under /dev has a "/".
std::string path_of(std::string name) {
  std::ranges::replace(name, '!', '/');
  return "/dev/" + name;
}

std::unique_ptr<Reservations> open_multipath(EventLoop& loop, const UnderlyingDisk& disk, bool shared) {
  const std::string alias = first_line("/sys/block/" + disk.name + "/dm/name");
  return std::make_unique<MultipathReservations>(loop.executor(), kernel_path_host(loop, disk.name, shared),
                                                 "/dev/mapper/" + alias);
}

Result<SharedDisk> open_shared_disk(EventLoop& loop, const UnderlyingDisk& disk) {
  SharedDisk opened{.identity = disk.identity,
                    .name = path_of(disk.name),
                    .reservations = disk.is_multipath() ? open_multipath(loop, disk, true)
                                                        : open_single_path(loop, path_of(disk.name)),
                    .share = nullptr,
                    .host = host_name().value_or("")};
  if (!opened.reservations)
    return fail(EOPNOTSUPP, "{} cannot be opened, or does not accept reservation commands", opened.name);
  std::string name = opened.name.substr(sizeof("/dev/") - 1);
  opened.share = std::make_unique<HostShareLocks>([name] { return open_in_devtmpfs(name); });
  opened.stop_mapped_writers = [&loop, directory = "/sys/block/" + disk.name] {
    return stop_mapped_writers(loop, directory);
  };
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
        [device] { return underlying_disks(device); },
        [&loop](const UnderlyingDisk& disk) { return open_shared_disk(loop, disk); });
  const auto disks = underlying_disks(device);
  if (disks && disks->front().is_multipath()) return open_multipath(loop, disks->front(), false);
  return open_single_path(loop, name);
}

}  // namespace corral
