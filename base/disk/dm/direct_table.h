/// Rewrites the table of a mapped file so that it bypasses its logical volume.
///
/// pvmove changes a logical volume's table on one host only, and the other nodes continue on the old extents
/// (mapping_guard.h). A device on top of the logical volume would follow the change and acknowledge writes that no
/// other node sees. A device that names the physical volumes keeps writing to the old extents.
#pragma once

#include <cstdint>
#include <vector>

#include "base/disk/dm/device_map.h"
#include "base/disk/dm/device_mapper.h"
#include "base/result.h"

namespace corral {

/// Appends segments to `table` that store the next `sectors` sectors where `volume` stores those from `first_sector`
/// on. Fails with EOPNOTSUPP for a target other than "linear" and "striped", and with EINVAL past the volume's end.
Result<> append_direct_segments(std::vector<MapSegment>& table, const MapTable& volume, std::uint64_t first_sector,
                                std::uint64_t sectors);

}  // namespace corral
