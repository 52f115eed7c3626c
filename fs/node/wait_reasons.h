/// Explains why requests are blocked, using only this node's memory. It takes no lock and contacts no other node.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "dlm/dump.h"
#include "fs/node/cluster_node.h"

namespace corral {

class WaitReasons {
 public:
  /// Captures the node's current state. The node must outlive this object.
  explicit WaitReasons(const ClusterNode& node);

  /// Why the whole node is blocked: no quorum, unrecovered nodes or an expired lease. Empty if it is not.
  const std::string& of_node() const { return of_node_; }
  /// Names the lock's holders, or else its master. `awaited` is Glock::describe(). Empty if neither is known.
  std::string of_lock(std::string_view awaited) const;

 private:
  const ClusterNode& node_;
  std::string of_node_;
  dlm::Dump waited_for_;
};

/// The dead nodes whose journals await replay. That includes members that are not fenced yet.
std::vector<Member> dead_nodes_of(const ClusterNode& node);

/// Why the cluster, or a part of the volume, is stalled, with remedies. A recovery that takes its usual time is no
/// stall.
std::vector<std::string> stalls_of(const ClusterNode& node);

}  // namespace corral
