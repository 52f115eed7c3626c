/// Whether the hosts of a cluster see the same end of their disk, as their slots tell. After a disk has grown some do
/// not yet: those that must look at it again, or be told to by an operator. A volume grows when all see the new end.
#pragma once

#include <cstdint>
#include <vector>

#include "cluster/area/slot_monitor.h"

namespace corral::cluster {

/// The nodes that have not fallen silent and whose hosts see less than that. Nodes of versions that do not tell are
/// taken to see it.
std::vector<const Slot*> nodes_that_see_less(const SlotMonitor& monitor, std::uint64_t bytes);

/// True where another host sees more of the disk than `bytes`, which this one sees.
bool is_smaller_here(const SlotMonitor& monitor, std::uint64_t bytes);

}  // namespace corral::cluster
