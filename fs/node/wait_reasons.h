/// Explains why requests are blocked, using only this node's memory. It takes no lock and contacts no other node.
#pragma once

#include <optional>
#include <set>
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

  struct Blockers {
    std::optional<NodeId> master;
    std::set<NodeId> in_the_way;  ///< known only to the master
  };
  /// What keeps the node in slot `waiter` from getting the glock.
  Blockers of_glock(GlockName glock, NodeId waiter) const;
  /// The lock manager's resources that have waiters.
  const dlm::Dump& waited_for() const { return waited_for_; }

 private:
  const ClusterNode& node_;
  std::string of_node_;
  dlm::Dump waited_for_;
};

/// Parses the description of a glock that a request waits for (CancellationToken::waits_for()).
std::optional<GlockName> glock_called(std::string_view words);

/// The dead nodes whose journals await replay. That includes members that are not fenced yet.
std::vector<Member> dead_nodes_of(const ClusterNode& node);

/// Why the cluster, or a part of the volume, is stalled, with remedies. A recovery that takes its usual time is no
/// stall.
std::vector<std::string> stalls_of(const ClusterNode& node);

}  // namespace corral
