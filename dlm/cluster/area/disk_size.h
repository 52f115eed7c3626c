/// Compares the disk size that each host reports in its slot. After a LUN has grown, some hosts still need a rescan. A
/// volume may grow only when all of them see the new size.
#pragma once

#include <cstdint>
#include <vector>

#include "dlm/cluster/area/slot_monitor.h"

namespace corral::cluster {

/// Returns the live nodes whose hosts see a smaller disk. Older releases, which report no size, are assumed to see all
/// of it.
std::vector<const Slot*> nodes_that_see_less(const SlotMonitor& monitor, std::uint64_t bytes);

/// True if another host sees a larger disk than `bytes`, the local size.
bool is_smaller_here(const SlotMonitor& monitor, std::uint64_t bytes);

}  // namespace corral::cluster
