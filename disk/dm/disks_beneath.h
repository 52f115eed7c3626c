/// The whole disks that a partition or a mapped device, such as a logical volume, lies on: reservations are theirs.
#pragma once

#include <filesystem>
#include <functional>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/result.h"
#include "disk/dm/device_map.h"

namespace corral {

struct DiskBeneath {
  std::string identity;            ///< disk_identity(); empty where it has none
  std::string name;                ///< the kernel's: "sda", or "dm-0" for a multipath device
  std::vector<std::string> paths;  ///< names of the devices that take its commands: its paths, or itself
  bool is_multipath() const { return paths != std::vector{name}; }
  bool operator==(const DiskBeneath&) const = default;
};

/// map_target_types(), or what a test has in its place.
using MapTypes = std::function<Result<std::vector<std::string>>(dev_t)>;

/// In the order of their identities, which is the same on all hosts. A whole disk or multipath device lies on itself.
///
/// EOPNOTSUPP, with the reason, where a block is not always written to the same place of one disk by whichever host
/// writes it. Only the targets "linear" and "striped" do that. Thin volumes, snapshots and their origins, mirrors, RAID
/// and caches keep notes of their own, which hosts would not share; encryption is not part of the tests.
///
/// `sys` is where sysfs is mounted.
Result<std::vector<DiskBeneath>> disks_beneath(dev_t device, const std::filesystem::path& sys = "/sys",
                                               const MapTypes& types = map_target_types);

/// Whether the device is a partition or a map, so that others may lie on its disks beside it.
bool is_part_of_disks(dev_t device, const std::filesystem::path& sys = "/sys");

}  // namespace corral
