/// Keeps fencing ready. It checks that this node could fence every member, and that the disk keeps rejecting the fenced
/// ones.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "cluster/fencer.h"
#include "node/node_incarnation.h"
#include "node/node_lease.h"

namespace corral {

class FencingMonitor {
 public:
  FencingMonitor(NodeIncarnation& incarnation, const NodeLease& lease, cluster::Fencer& fencer)
      : incarnation_(incarnation), lease_(lease), fencer_(fencer) {}

  /// Returns an error if this node cannot share the view with its members.
  std::optional<Error> stranger_in_view() const;
  /// Runs until the node ends. Fails with EBADE if the node was fenced, or with ENODEV if this path to the disk is gone
  /// for good.
  Task<Result<>> maintain();
  /// False while a command of maintain() is in flight.
  bool is_idle() const { return !maintaining_; }

 private:
  std::vector<std::uint64_t> keys_of_slots(bool members) const;

  NodeIncarnation& incarnation_;
  const NodeLease& lease_;
  cluster::Fencer& fencer_;
  bool maintaining_ = false;
};

}  // namespace corral
