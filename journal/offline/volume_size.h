/// Distinguishes a device that is shorter than its volume from a corrupt volume. A host sees a short device if a
/// logical volume or LUN has grown and the host has not refreshed it, or if a partition was recreated too small. The
/// volume is then intact, and a repair would discard everything past the end of the device.
#pragma once

#include "base/async/task.h"
#include "base/disk/device.h"
#include "base/result.h"

namespace corral {

/// Returns the number of the block after the last resource group in the rindex.
Task<Result<std::uint64_t>> end_by_rindex(Device& device);

/// Fails with ENXIO and advice if a resource group ends past the end of the device. Only a self-consistent rindex entry
/// or rgrp header counts as evidence, so a corrupt volume passes and is left to the caller. Read errors are returned.
/// Reads the rindex, or every rgrp header if the rindex cannot be loaded. Writes nothing.
Task<Result<>> check_device_holds_volume(Device& device);

}  // namespace corral
