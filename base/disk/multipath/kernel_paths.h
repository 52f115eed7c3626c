/// Finds and opens the paths of the kernel's multipath devices: dm-multipath over SCSI disks or NVMe namespaces, and
/// native NVMe multipath.
///
/// Reservation commands go to each path's own block device. The kernel's IOC_PR ioctls on the multipath device are
/// unsuitable: they set APTPL in every registration, which some disks reject, and they fail entirely if one path is
/// down.
#pragma once

#include <filesystem>
#include <memory>
#include <string>
#include <vector>

#include "base/async/event_loop.h"
#include "base/disk/multipath/path_host.h"

namespace corral {

/// Returns the paths of the block device with this sysfs directory, sorted by name. The result is empty if the device
/// is not a multipath device.
std::vector<FoundPath> find_paths_of(const std::filesystem::path& directory);

/// Returns the PathHost for the dm-multipath device with the kernel name `name`, such as "dm-3". `shared` means that
/// other mounts on this host may write to other parts of the device.
std::unique_ptr<PathHost> kernel_path_host(EventLoop& loop, std::string name, bool shared);

/// Opens the block device `name`, such as "/dev/sdb", synchronously and as a single path. Returns null if the device
/// cannot be opened or does not accept reservation commands.
std::unique_ptr<Reservations> open_single_path(EventLoop& loop, const std::string& name);

}  // namespace corral
