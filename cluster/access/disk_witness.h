/// Whether a node has the same disk as this program, or a copy of it has come between them: a snapshot, a clone, a file
/// made by dd. A copy shows the nodes that lived on the disk when it was made as if they had died.
///
/// The node is asked at its address what its disk shows in a slot of the cluster area. What stands in a slot only ever
/// goes forward, so an answer that does not lie between what this disk showed before and what it shows afterwards comes
/// from another disk.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/task.h"
#include "cluster/area/area.h"

namespace corral::cluster {

enum class SameDisk : std::uint8_t {
  yes,      ///< what it sees can be this disk. It is, if the slot is one that changes here.
  no,       ///< it has another disk, for certain
  untold,   ///< a node of this cluster is there and does not say: an older program, or its disk does not answer
  unheard,  ///< no node of this cluster answers at its addresses
};

class DiskWitness {
 public:
  virtual ~DiskWitness() = default;
  /// Asks the node what its disk shows in slot `about`. Ends within a few seconds. The area's device outlives it.
  virtual Task<SameDisk> ask(ClusterArea area, Slot node, NodeId about) = 0;
};

/// Whether a slot that showed `before` and later `after` can have shown `said` in between.
bool lies_between(const Slot& before, const Slot& said, const Slot& after);

/// Names of those nodes with a slot in use that have another disk, for certain: this one is a copy of theirs. Nodes
/// whose heartbeat shows here are not asked.
Task<Result<std::vector<std::string>>> find_nodes_elsewhere(Executor& executor, DiskWitness& witness, ClusterArea area);

/// "node a", "nodes a and b".
std::string describe_nodes(const std::vector<std::string>& names);

/// What to do with a copy before it is mounted, as a sentence's end.
std::string advice_for_copy(const std::string& device);

}  // namespace corral::cluster
