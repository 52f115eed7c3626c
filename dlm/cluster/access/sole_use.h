/// Finds the nodes, on any host, that prevent a tool from having exclusive access to a volume.
#pragma once

#include <string>
#include <vector>

#include "dlm/cluster/access/clone_detector.h"
#include "dlm/cluster/area/observation.h"

namespace corral::cluster {

enum class SoleUse : std::uint8_t {
  reading,  ///< silent nodes are ignored
  writing,  ///< a silent node that could still write also prevents access
  fencing,  ///< like writing, for a tool that removes the reservation keys of silent nodes
};

/// The result if no node prevents access.
struct NoLiveNode {
  /// If this disk is a clone, the names of the original's nodes. They are alive there, or have died there.
  std::vector<std::string> copied_from{};
  std::vector<Slot> silent{};  ///< slots that are still occupied, as they were read
  bool needs_fencing = false;  ///< with SoleUse::fencing: the key of a silent node is still registered
};

/// Fails with EBUSY if nodes, or tools with exclusive access, use the volume. The message names them. Returns at once
/// if no slot is occupied. Other errors are those of Observer::look().
Task<Result<NoLiveNode>> check_no_node_lives(Executor& executor, ClusterArea area, SoleUse use,
                                             CloneDetector& clone_detector);

}  // namespace corral::cluster
