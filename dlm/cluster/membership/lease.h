/// A member may serve for one lease period after the start of its last heartbeat write, and after the start of its last
/// scan that showed it as a member. No node can have seen that heartbeat earlier, and the lease is shorter than the
/// failure timeout. The lease therefore expires before another node can declare this one dead.
#pragma once

#include <optional>

#include "dlm/cluster/timing.h"

namespace corral::cluster {

class Lease {
 public:
  explicit Lease(const Timing& timing) : timing_(timing) {}

  void slot_claimed(Time now) { claimed_ = now; }
  void heartbeat_written(Time began) { heartbeat_ = began; }
  /// A scan that started at that time showed this node as a member of its view.
  void confirmed(Time began) { confirmed_ = began; }

  bool is_confirmed() const { return confirmed_.has_value(); }
  /// The expiry time. It is in the past if there has been no lease yet.
  Time end() const;
  /// The start of the last successful heartbeat write.
  std::optional<Time> last_heartbeat() const { return heartbeat_; }
  /// When this node's slot was last written, by a claim or a heartbeat.
  std::optional<Time> slot_written() const { return std::max(heartbeat_, claimed_); }

 private:
  Timing timing_;
  std::optional<Time> claimed_;
  std::optional<Time> heartbeat_;
  std::optional<Time> confirmed_;
};

}  // namespace corral::cluster
