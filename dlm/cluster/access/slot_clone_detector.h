/// Decides which disk a node uses from its reply about a slot (clone_detector.h). Subclasses provide the transport.
#pragma once

#include <optional>

#include "dlm/cluster/access/clone_detector.h"

namespace corral::cluster {

class SlotCloneDetector : public CloneDetector {
 public:
  Task<SameDisk> ask(ClusterArea area, Slot node, NodeId about) final;

 protected:
  explicit SlotCloneDetector(Executor& executor) : executor_(executor) {}

  struct SlotReply {
    bool is_member = false;  ///< the peer knows the cluster secret
    std::optional<Slot> slot;
    bool has_other_secret = false;  ///< it knows the cluster's UUID, but refuses the secret; anyone could claim that
  };
  /// What the node's disk shows in slot `about` now.
  virtual Task<SlotReply> query(const Slot& node, NodeId about) = 0;

 private:
  Task<SameDisk> ask_once(const ClusterArea& area, const Slot& node, NodeId about);

  Executor& executor_;
};

}  // namespace corral::cluster
