#include "dlm/cluster/area/disk_size.h"

#include <algorithm>

namespace corral::cluster {

std::vector<const Slot*> nodes_that_see_less(const SlotMonitor& monitor, std::uint64_t bytes) {
  std::vector<const Slot*> nodes = monitor.occupied();
  std::erase_if(nodes, [&](const Slot* slot) {
    return slot->disk_bytes == 0 || slot->disk_bytes >= bytes || monitor.life(slot->id) == Life::dead;
  });
  return nodes;
}

bool is_smaller_here(const SlotMonitor& monitor, std::uint64_t bytes) {
  return std::ranges::any_of(monitor.occupied(), [bytes](const Slot* slot) { return slot->disk_bytes > bytes; });
}

}  // namespace corral::cluster
