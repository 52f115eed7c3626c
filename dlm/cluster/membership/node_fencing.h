/// Fences failed nodes, and records for each the timing of its detection and why it is not fenced yet.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "base/async/task.h"
#include "base/log.h"
#include "dlm/cluster/fencer.h"
#include "dlm/cluster/membership/membership_core.h"

namespace corral::cluster {

/// When a failed node was detected and fenced.
struct FencingTimes {
  Time last_heard{};  ///< last time its slot was seen to change
  Time suspected{};   ///< its heartbeat was found late, or else the decision
  Time decided{};     ///< first fencing attempt
  Time fenced{};      ///< verified
};

/// How long the incarnation has certainly been silent. Empty if its slot has been reused.
std::optional<Duration> silence_of(const SlotMonitor& monitor, Member member);

class NodeFencing {
 public:
  /// All arguments must outlive this object.
  NodeFencing(const MembershipCore& core, Fencer& fencer, Executor& executor, Logger log)
      : core_(core), fencer_(fencer), executor_(executor), log_(std::move(log)) {}

  /// Called after each scan of the area.
  void scanned();
  /// Makes one attempt. Returns nothing if a concurrent attempt has already reported the result.
  Task<Result<std::optional<FencingTimes>>> fence(Member victim);

  /// The incarnations that still need fencing, each with a readable reason.
  const std::map<Member, std::string>& not_fenced() const { return not_fenced_; }

 private:
  const MembershipCore& core_;
  Fencer& fencer_;
  Executor& executor_;
  Logger log_;
  std::map<Member, Time> suspected_;        ///< members with late heartbeats, and since when
  std::map<Member, FencingTimes> fencing_;  ///< in progress
  std::map<Member, std::string> not_fenced_;
};

}  // namespace corral::cluster
