/// The actions that the Engine emits. LockManager (dlm/lock_manager.h) executes them.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <variant>

#include "dlm/cluster/member.h"
#include "dlm/message.h"
#include "dlm/types.h"

namespace corral::dlm {

/// The result of an operation.
struct Outcome {
  /// 0, EAGAIN (no_queue), EDEADLK, ECANCELED, ENOLCK (a limit), ESHUTDOWN (this node is out of the cluster).
  int error = 0;
  /// The granted mode, or empty if the lock no longer exists.
  std::optional<Mode> granted;
  /// The owner's copy of the value block. It is current if the operation raised the mode, or if the mode is PR or
  /// higher.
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
/// A blocking callback: this lock blocks another node's request for `requested`.
struct BlockingAction {
  LockId lock;
  Mode requested;
};
/// The result of a byte-range operation.
struct RangeOutcome {
  /// 0, EAGAIN (RangeAction::set and a conflict), EDEADLK, EINTR (cancelled), ENOLCK (a limit), ESHUTDOWN.
  int error = 0;
  /// For RangeAction::test, the first conflicting lock, if any.
  std::optional<HeldRange> conflict;
};
struct RangeCompleteAction {
  std::uint64_t operation;
  RangeOutcome outcome;
};
/// The operation waits, and may have closed a cycle of local waits. Call RangeLocks::find_deadlock() for it, now or
/// later, in the order of these actions.
struct RangeWaitsAction {
  std::uint64_t operation;
};

/// The recovery of a view is complete.
struct RunningAction {
  ViewNumber view;
};
/// The recovery has used up its slice. Call Engine::continue_recovery() after the node's other work.
struct PausedAction {};
/// A peer violated the protocol, and its message was ignored. The peer or this node has a bug.
struct FaultAction {
  std::string what;
};
using Action = std::variant<SendAction, CompleteAction, BlockingAction, RangeCompleteAction, RangeWaitsAction,
                            RunningAction, PausedAction, FaultAction>;

}  // namespace corral::dlm
