/// Decides which disk a node uses from its reply about a slot (disk_witness.h). Subclasses provide the transport.
#pragma once

#include <optional>

#include "cluster/access/disk_witness.h"

namespace corral::cluster {

class SlotWitness : public DiskWitness {
 public:
  Task<SameDisk> ask(ClusterArea area, Slot node, NodeId about) final;

 protected:
  explicit SlotWitness(Executor& executor) : executor_(executor) {}

  struct Answer {
    bool is_member = false;  ///< the peer knows the cluster secret
    std::optional<Slot> slot;
  };
  /// What the node's disk shows in slot `about` now.
  virtual Task<Answer> question(const Slot& node, NodeId about) = 0;

 private:
  Task<SameDisk> ask_once(const ClusterArea& area, const Slot& node, NodeId about);

  Executor& executor_;
};

}  // namespace corral::cluster
