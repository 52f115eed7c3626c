/// What the kernel tells of a block device in sysfs: partitions, logical volumes, paths.
#pragma once

#include <cstdint>
#include <string>

#include "base/disk/dm/underlying_disks.h"
#include "tools/doctor/finding.h"

namespace corral::doctor {

/// Whether the device is used over all of its paths, and is a whole disk, which it must be where reservations are to
/// fence the nodes. `sys` is /sys, or another folder in tests.
void check_block_device(const std::string& sys, std::uint32_t device_major, std::uint32_t device_minor,
                        bool needs_reservations, Findings& findings, const MapTypes& types = map_target_types);

}  // namespace corral::doctor
