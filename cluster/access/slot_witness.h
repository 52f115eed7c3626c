/// Tells which disk a node has by what it says of a slot (disk_witness.h). How the question travels is left open.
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
    bool is_member = false;  ///< the program there knows the cluster's secret
    std::optional<Slot> slot;
  };
  /// What the node's disk shows in slot `about` now.
  virtual Task<Answer> question(const Slot& node, NodeId about) = 0;

 private:
  Task<SameDisk> ask_once(const ClusterArea& area, const Slot& node, NodeId about);

  Executor& executor_;
};

}  // namespace corral::cluster
