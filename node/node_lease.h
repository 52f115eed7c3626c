/// How long what this node was granted is to be relied on: as long as its membership's lease lasts.
///
/// When that has run out nothing goes to a request. What the membership learns next decides: the node has its lease
/// again, or it has ended.
#pragma once

#include <functional>
#include <optional>

#include "node/dlm_lock_space.h"
#include "node/node_life.h"

namespace corral {

class NodeLease final : public Lease {
 public:
  explicit NodeLease(NodeLife& life) : life_(life) {}

  /// The lease has run out, and it is not known yet whether the node is lost: what was granted may be others' by now.
  std::function<void()> on_uncertain;
  /// Called when it changes whether this node may soon be fenced, or is already: it has no lease, or members that do
  /// not hear it will go on without it. What its host does at the disk by itself had better wait meanwhile. Not called
  /// for the end, see ClusterNode::on_lost.
  std::function<void(bool doubt)> on_doubt;

  bool certain() const override;
  bool was_certain() const override;
  Time certain_until() const override { return was_certain() ? life_.membership->lease_end() : Time{}; }
  Task<bool> wait_until_certain() override;

  /// Goes on until the node has ended.
  Task<void> watch();
  /// To be called when the membership has looked at the others.
  void look_for_doubt();

 private:
  NodeLife& life_;
  std::optional<bool> in_doubt_;  ///< as on_doubt was told last
};

}  // namespace corral
