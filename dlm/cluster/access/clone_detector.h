/// Clone detection: finds out whether a node uses the same disk as this process, or whether one of the two is a
/// snapshot, clone or dd copy. On a copy, the original's live nodes look dead.
///
/// The node is asked over the network what its disk shows in one slot of the cluster area. Slots only move forward. A
/// reply that is not between this disk's contents before and after the query therefore comes from another disk.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/async/task.h"
#include "base/result.h"
#include "dlm/cluster/area/area.h"

namespace corral::cluster {

enum class SameDisk : std::uint8_t {
  yes,          ///< the reply fits this disk, which is proof if the slot changes here
  no,           ///< the node certainly uses another disk
  undisclosed,  ///< a node replied without the slot: an older release, or its disk does not respond
  no_reply,     ///< no node of this cluster replied
};

class CloneDetector {
 public:
  virtual ~CloneDetector() = default;
  /// Asks the node what its disk shows in slot `about`. Completes within a few seconds. The area's device must outlive
  /// the call.
  virtual Task<SameDisk> ask(ClusterArea area, Slot node, NodeId about) = 0;
};

/// Whether a slot that showed `before` and later `after` could have shown `said` in between.
bool is_between_reads(const Slot& before, const Slot& said, const Slot& after);

/// Returns the names of the nodes that certainly use another disk, of which this one is then a copy. Nodes whose
/// heartbeat shows here are not queried. If none shows, the former members in the free slots are queried too.
Task<Result<std::vector<std::string>>> find_nodes_elsewhere(Executor& executor, CloneDetector& clone_detector,
                                                            ClusterArea area);

/// "node a", "nodes a and b".
std::string describe_nodes(const std::vector<std::string>& names);

/// Returns the advice that ends a message about a copy: how to prepare the copy for mounting.
std::string advice_for_copy(const std::string& device);

}  // namespace corral::cluster
