/// Why requests of a node wait, in words for people, from what the node has in memory: no lock is asked for, and no
/// other node.
#pragma once

#include <string>
#include <string_view>

#include "dlm/dump.h"
#include "node/cluster_node.h"

namespace corral {

class WaitReasons {
 public:
  /// Looks at the node as it is now. The node outlives it.
  explicit WaitReasons(const ClusterNode& node);

  /// What keeps the whole node waiting: no quorum, nodes that are not recovered, no lease. Empty where nothing does.
  const std::string& of_node() const { return of_node_; }
  /// Which nodes have the lock, or else which one manages it and so knows. `awaited` is Glock::describe(). Empty where
  /// that is not known.
  std::string of_lock(std::string_view awaited) const;

 private:
  std::string name_of(NodeId id) const;
  std::string find_trouble() const;

  const ClusterNode& node_;
  std::string of_node_;
  dlm::Dump waited_for_;
};

}  // namespace corral
