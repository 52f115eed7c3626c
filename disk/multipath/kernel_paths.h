/// The paths of the kernel's multipath devices: dm-multipath over SCSI disks or NVMe namespaces, and native NVMe
/// multipath.
///
/// Commands go to each path's own block device. The kernel's IOC_PR ioctls on the multipath device ask for APTPL with
/// every registration, which disks without it refuse, and fail as a whole if one path is down.
#pragma once

#include <filesystem>
#include <memory>
#include <string>
#include <vector>

#include "base/event_loop.h"
#include "disk/multipath/path_host.h"

namespace corral {

/// Of the block device with this directory in sysfs, sorted by name. Empty if it is no multipath device.
std::vector<FoundPath> find_paths_of(const std::filesystem::path& directory);

/// For the dm-multipath device that the kernel calls `name` ("dm-3"). `shared`: other mounts of this host may write to
/// other parts of it.
std::unique_ptr<PathHost> kernel_path_host(EventLoop& loop, std::string name, bool shared);

/// Reservations over the one block device `name` ("/dev/sdb"), opened at once. Null if it takes no such commands.
std::unique_ptr<Reservations> open_single_path(EventLoop& loop, const std::string& name);

}  // namespace corral
