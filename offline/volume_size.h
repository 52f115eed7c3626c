/// Tells a device that is shorter than its volume from a volume that is corrupt. A host sees a short device when a
/// logical volume or a LUN has grown and the host has not refreshed it, or when a partition was recreated too small.
/// The volume is then intact, and a repair would discard everything past the end of the device.
#pragma once

#include "base/result.h"
#include "base/task.h"
#include "disk/device.h"

namespace corral {

/// The block after the last resource group of the rindex.
Task<Result<std::uint64_t>> end_by_rindex(Device& device);

/// Fails with ENXIO, and says what to do, if a resource group ends past the end of the device. Only a record whose
/// fields agree with each other counts as evidence, so a corrupt volume passes and is left to the caller. Read errors
/// are returned. Reads the rindex, or every resource group header if the rindex is out of reach. Writes nothing.
Task<Result<>> check_device_holds_volume(Device& device);

}  // namespace corral
