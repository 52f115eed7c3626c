/// Which nodes are in the way of a program that wants a volume for itself, in a whole cluster and not just on this
/// host.
#pragma once

#include <string>
#include <vector>

#include "cluster/access/clone_detector.h"
#include "cluster/area/observation.h"

namespace corral::cluster {

enum class SoleUse : std::uint8_t {
  reading,  ///< a node that is silent does not mind
  writing,  ///< a node that is silent, but could still write, is in the way too
};

/// What is known where no node is in the way.
struct NoLivingNode {
  /// Names of the nodes whose disk this one is a copy of, if it is one: they live on theirs, or have died on it.
  std::vector<std::string> copied_from{};
  std::vector<Slot> silent{};  ///< slots that are in use all the same, as they were read
};

/// EBUSY with the names of nodes, and of hosts whose programs use the volume alone, if one is in the way. Returns at
/// once where no slot is in use. Errors: those of Observer::look().
Task<Result<NoLivingNode>> check_no_node_lives(Executor& executor, ClusterArea area, SoleUse use,
                                               CloneDetector& clone_detector);

}  // namespace corral::cluster
