/// Has nodes that failed fenced, and remembers of each how it was found out, and why it is not fenced yet.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "base/log.h"
#include "base/task.h"
#include "cluster/fencer.h"
#include "cluster/membership/membership_core.h"

namespace corral::cluster {

/// How a node that failed was found out and fenced.
struct FencingTimes {
  Time last_heard{};  ///< when its slot was last not seen to be silent
  Time suspected{};   ///< its heartbeat was found to be late, or at the decision
  Time decided{};     ///< first command to fence it
  Time fenced{};      ///< verified
};

/// How long the life has been silent for certain; none where the slot is another's by now.
std::optional<Duration> silence_of(const SlotMonitor& monitor, Member member);

class NodeFencing {
 public:
  /// All outlive it.
  NodeFencing(const MembershipCore& core, Fencer& fencer, Executor& executor, Logger log)
      : core_(core), fencer_(fencer), executor_(executor), log_(std::move(log)) {}

  /// The area was read.
  void scanned();
  /// One attempt. Returns nothing where another one, made at the same time, has told how it went.
  Task<Result<std::optional<FencingTimes>>> fence(Member victim);

  /// The lives that are to be fenced and were not yet, and why not, in words for people.
  const std::map<Member, std::string>& not_fenced() const { return not_fenced_; }

 private:
  const MembershipCore& core_;
  Fencer& fencer_;
  Executor& executor_;
  Logger log_;
  std::map<Member, Time> suspected_;        ///< members whose heartbeats are late, since when
  std::map<Member, FencingTimes> fencing_;  ///< under way
  std::map<Member, std::string> not_fenced_;
};

}  // namespace corral::cluster
