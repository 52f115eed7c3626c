/// Tracks the lease, which bounds how long this node may rely on its granted locks.
///
/// After the lease expires, no request gets a lock. The next membership scan either renews the lease or ends the node.
#pragma once

#include <algorithm>
#include <functional>
#include <optional>

#include "fs/node/dlm_lock_space.h"
#include "fs/node/node_incarnation.h"

namespace corral {

class NodeLease final : public Lease {
 public:
  explicit NodeLease(NodeIncarnation& incarnation) : incarnation_(incarnation) {}

  /// Called when the lease has expired but the node's fate is still unknown. Other nodes may hold its locks by now.
  std::function<void()> on_uncertain;
  /// Called when the node starts or stops being at risk of a fence: its lease has expired, or it is about to lose a
  /// partition. The host's own I/O to the disk should be suspended meanwhile. For the final loss, see
  /// ClusterNode::on_lost.
  std::function<void(bool doubt)> on_doubt;

  bool certain() const override;
  bool was_certain() const override;
  Time certain_until() const override { return was_certain() ? incarnation_.membership->lease_end() : Time{}; }
  Time owned_until() const override {
    return was_certain() ? std::min(certain_until(), incarnation_.membership->exit_unnoticed_until()) : Time{};
  }
  Task<bool> wait_until_certain() override;
  bool awaits_recovery() const override { return !incarnation_.unrecovered.empty(); }

  /// By how much this process has missed the end of its lease, because it did not run.
  Duration overslept() const { return due_ ? incarnation_.executor.now() - *due_ : overslept_; }

  /// Runs until the node ends.
  Task<void> watch();
  /// Call this after each membership scan.
  void look_for_doubt();

 private:
  NodeIncarnation& incarnation_;
  std::optional<bool> in_doubt_;  ///< the last value passed to on_doubt
  std::optional<Time> due_;       ///< while watch() sleeps
  Duration overslept_{};
};

}  // namespace corral
