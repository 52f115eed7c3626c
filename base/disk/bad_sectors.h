/// Tells a bad sector from a failed path or disk. Both can give EIO, but only a bad sector may be treated as lost data.
#pragma once

#include <cstdint>

#include "base/disk/device.h"

namespace corral {

/// Whether a bad sector can cause this read error.
bool may_be_bad_sector(const Error& error);

/// Reads one sector. If the sector is bad, fills `sector` with zeros and returns false. A sector is bad if it fails
/// repeatedly while the device serves reads near it. Any other failure is returned as the device's error.
Task<Result<bool>> read_sector(Device& device, std::uint64_t offset_bytes, ReadSpan sector);

/// Reads one block of a mounted volume. A bad sector gives an error of kind corrupt, and a failed path the device's.
Task<Result<>> read_volume_block(Device& device, std::uint64_t block, ReadSpan bytes);

}  // namespace corral
