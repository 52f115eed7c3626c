/// Finds the whole disks under a partition or a mapped device such as a logical volume. Reservations apply to those
/// disks.
#pragma once

#include <filesystem>
#include <functional>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/disk/dm/device_map.h"
#include "base/result.h"

namespace corral {

struct UnderlyingDisk {
  std::string identity;            ///< disk_identity(); empty where it has none
  std::string name;                ///< kernel name: "sda", or "dm-0" for a multipath device
  std::vector<std::string> paths;  ///< the devices that accept its commands: its paths, or itself
  bool is_multipath() const { return paths != std::vector{name}; }
  bool operator==(const UnderlyingDisk&) const = default;
};

/// map_target_types(), or a test double.
using MapTypes = std::function<Result<std::vector<std::string>>(dev_t)>;

/// Returns the disks sorted by identity, which is the same order on all hosts. For a whole disk or multipath device,
/// that is the device itself.
///
/// Fails with EOPNOTSUPP unless every host maps each block to the same fixed place on one disk. Only the "linear" and
/// "striped" targets do. Thin volumes, snapshots and their origins, mirrors, RAID and caches keep per-host metadata,
/// and encryption is untested.
///
/// `sys` is the sysfs mount point.
Result<std::vector<UnderlyingDisk>> underlying_disks(dev_t device, const std::filesystem::path& sys = "/sys",
                                                     const MapTypes& types = map_target_types);

/// underlying_disks() of the named block device. It is empty for any other name, and where that function fails.
std::vector<UnderlyingDisk> disks_under(const std::string& device);

/// Whether the named device is on a disk with dm-multipath, or with several paths of native NVMe multipath.
bool is_on_multipath(const std::string& device);
/// True for a hypervisor's or a cloud's disk, whose host may fail paths over unseen. `disk` is a name like "sda".
bool is_paravirtual(const std::string& disk, const std::filesystem::path& sys = "/sys");
/// True if I/O may stall for a path failover, on this host or in its hypervisor.
bool may_fail_over(const std::string& device);

/// Whether the device is a partition or a mapped device, which may share its disks with other volumes.
bool is_part_of_disks(dev_t device, const std::filesystem::path& sys = "/sys");

}  // namespace corral
