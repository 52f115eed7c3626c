/// What the Engine wants done. LockManager (dlm/lock_manager.h) carries it out.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <variant>

#include "cluster/member.h"
#include "dlm/message.h"
#include "dlm/types.h"

namespace corral::dlm {

/// How an operation ended.
struct Outcome {
  /// 0, EAGAIN (no_queue), EDEADLK, ECANCELED, ENOLCK (a limit), ESHUTDOWN (this node is out of the cluster).
  int error = 0;
  /// What is granted now; empty: the lock is gone.
  std::optional<Mode> granted;
  /// The owner's copy: up to date if the operation raised the mode, or if the mode is PR or higher.
  LockValue value;
};

struct SendAction {
  Member to;
  Message message;
};
struct CompleteAction {
  LockId lock;
  Outcome outcome;
};
/// Another node waits for `requested`, and the lock is in the way.
struct BlockingAction {
  LockId lock;
  Mode requested;
};
/// How an operation on ranges ended.
struct RangeOutcome {
  /// 0, EAGAIN (RangeAction::set and a conflict), EDEADLK, EINTR (cancelled), ENOLCK (a limit), ESHUTDOWN.
  int error = 0;
  /// RangeAction::test: the first lock in the way, if any.
  std::optional<HeldRange> conflict;
};
struct RangeCompleteAction {
  std::uint64_t operation;
  RangeOutcome outcome;
};
/// An operation would wait for ever if all the operations of this node that it has to wait for are of processes; they
/// and it itself are in `passed`. To be answered with RangeLocks::end_deadlock().
struct RangeDeadlockAction {
  std::uint64_t operation;
  std::set<std::uint64_t> passed;
};

/// The recovery of a view is complete.
struct RunningAction {
  ViewNumber view;
};
/// A peer broke the protocol: what it sent was not used. The peer, or this node, has a bug.
struct FaultAction {
  std::string what;
};
using Action = std::variant<SendAction, CompleteAction, BlockingAction, RangeCompleteAction, RangeDeadlockAction,
                            RunningAction, FaultAction>;

}  // namespace corral::dlm
