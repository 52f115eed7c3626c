/// The lock manager as the rest of a node uses it: coroutines over the Engine, and the Engine's messages over a Link.
///
/// Operations on locks that this node masters end without suspending and without a message. Messages of one turn of the
/// loop to one peer share frames. One thread; the manager outlives the locks and the operations under way.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <unordered_map>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/log.h"
#include "base/result.h"
#include "dlm/cluster/net/link.h"
#include "dlm/engine.h"

namespace corral::dlm {

using ValueBytes = std::array<std::byte, kLockValueBytes>;

class Lock;
class RangeWait;

/// Told by a Lock. Called from the loop, never from within a call of the Lock's own.
class LockListener {
 public:
  virtual ~LockListener() = default;
  /// Another lock waits for `requested`, or asked for it with no_queue_blocking, and the granted mode is in the way.
  /// Said once per granted mode and stronger request, and again after a change of membership. See Lock::unheard().
  virtual void blocking(Lock& lock, Mode requested) = 0;
};

class LockManager final : public LinkUser {
 public:
  /// All outlive the manager, which attaches itself to the link's channel for locks.
  LockManager(Executor& executor, Link& link, Limits limits, Logger logger, FamilyOf family_of = family_of_its_own);
  ~LockManager() override;

  /// Membership: a new view, numbered higher than the last; a dead member's journal was replayed. A node that leaves in
  /// order has given up all its locks before the view without it is made.
  void enter_view(const View& view);
  void recovered(Member member);
  /// This node is a member no more: what waits fails with ESHUTDOWN, what it had is void.
  void leave_cluster();
  /// See Engine::expect_no_replies().
  void expect_no_replies();
  /// See Engine::forget_unused().
  void forget_unused(LockspaceId lockspace);
  /// Operations of this node's own locks that have ended.
  std::uint64_t operations_ended() const { return operations_ended_; }
  /// Returns when the recovery of the present view is complete, or with ESHUTDOWN when this node is out.
  Task<Result<>> wait_until_running();

  bool can_be_saved() const { return engine_.can_be_saved(); }
  SavedLocks save() const { return engine_.save(); }
  /// Call this before the first view. This node's locks stay held until Lock::adopt() or release_inherited().
  void restore(const SavedLocks& saved);
  /// Releases the restored locks of this lockspace that no Lock has adopted.
  void release_inherited(LockspaceId lockspace);

  bool running() const { return engine_.running(); }
  bool out_of_cluster() const { return engine_.out_of_cluster(); }
  Member self() const { return engine_.self(); }
  const View& view() const { return engine_.view(); }
  bool masters(const ResourceName& name) const { return engine_.masters(name); }
  std::size_t locks() const { return engine_.locks(); }
  /// What this node's locks take, and those of others that it masters.
  std::uint64_t memory_bytes() const { return engine_.memory_bytes(); }
  const EngineCounters& counters() const { return engine_.counters(); }
  Dump dump(DumpScope scope = DumpScope::all) const { return engine_.dump(scope); }
  /// "running", or the step of the recovery and what it waits for.
  std::string describe_state() const { return engine_.describe_state(); }
  /// Messages of peers that were not used because they broke the protocol.
  std::uint64_t faults() const { return faults_; }

  /// LinkUser.
  void received(Member from, std::span<const std::byte> message) override;
  void connected(Member peer) override;
  void disconnected(Member) override {}

 private:
  friend class Lock;
  friend class PosixLocks;
  friend class RangeWait;

  /// Carries out what the engine wants done. Safe to call while it is under way.
  void act();
  void carry_out(SendAction& action);
  void carry_out(CompleteAction& action);
  void carry_out(BlockingAction& action);
  void carry_out(RangeCompleteAction& action);
  void carry_out(RangeWaitsAction& action);
  void carry_out(RunningAction& action);
  void carry_out(PausedAction& action);
  void carry_out(FaultAction& action);
  Task<void> continue_recovery();
  Task<void> flush_frames();
  void flush();
  Task<void> tell_listeners();
  Task<void> search_deadlocks();
  bool settle_deadlock(std::uint64_t operation);
  void deliver_ranges();
  void forget_range(std::uint64_t operation);

  Executor& executor_;
  Link& link_;
  Logger logger_;
  Engine engine_;
  bool acting_ = false;
  std::uint64_t faults_ = 0;
  std::uint64_t operations_ended_ = 0;
  std::unordered_map<LockId, Lock*> locks_;
  struct Inherited {
    LockId id;
    Mode mode;
    LockValue value;
  };
  std::multimap<ResourceName, Inherited> inherited_;
  struct RangeInFlight {
    Completion<RangeOutcome>* completion;
    const RangeWait* wait;  ///< null: does not wait for other owners
  };
  std::unordered_map<std::uint64_t, RangeInFlight> ranges_;
  std::deque<RangeCompleteAction> undelivered_;
  std::size_t delivered_ = 0;  ///< entries of ranges_ that have their outcome
  std::map<NodeId, FrameWriter> frames_;
  std::deque<BlockingAction> untold_;
  std::deque<std::uint64_t> unsearched_;  ///< range operations that may have closed a deadlock
  Signal frames_waiting_;
  Signal untold_waiting_;
  Signal state_changed_;
  Scope scope_;
};

/// One lock of this node: its owner's handle. Destroyed when nothing awaits one of its calls any more; a lock that is
/// then still held, or asked for by a coroutine that was destroyed, is given up in the background.
class Lock {
 public:
  /// `listener` may be null; it outlives the lock.
  Lock(LockManager& manager, ResourceName name, LockListener* listener);
  ~Lock();
  Lock(const Lock&) = delete;
  Lock& operator=(const Lock&) = delete;

  const ResourceName& name() const { return name_; }
  /// Empty: not held.
  std::optional<Mode> granted() const { return granted_; }
  /// An operation is under way; there is one at a time.
  bool busy() const { return busy_; }
  /// After a release: the strongest mode that others had asked for and the listener was not told any more. A request
  /// with no_queue_blocking was refused, and its node may count on this one having heard of it.
  std::optional<Mode> unheard() const { return unheard_; }
  /// The value block as of the last grant that read it, or as written by this lock since.
  const LockValue& value() const { return value_; }

  /// Asks for a mode: a new lock if none is held, else a conversion. With flags.value, a conversion from PW or EX that
  /// does not raise the mode writes `written`.
  /// Errors: EAGAIN (no_queue), EDEADLK (the granted mode stays), ECANCELED, ENOLCK, EBUSY, EINVAL, ESHUTDOWN.
  Task<Result<>> acquire(Mode mode, LockFlags flags = {}, ValueBytes written = {});
  /// Takes over the lock of this name that the process before an upgrade held. Returns false if it held none.
  bool adopt();
  /// Gives the lock up. With flags.value a holder of PW or EX writes `written`.
  Task<Result<>> release(LockFlags flags = {}, ValueBytes written = {});
  /// Ends an acquire() that waits, with ECANCELED, unless it is granted first.
  void cancel();

 private:
  friend class LockManager;
  Task<Outcome> finished();
  void ended(const Outcome& outcome);

  LockManager& manager_;
  ResourceName name_;
  LockListener* listener_;
  LockId id_{};
  std::optional<Mode> granted_;
  std::optional<Mode> unheard_;
  LockValue value_;
  bool busy_ = false;
  std::optional<Completion<Outcome>> completion_;
};

}  // namespace corral::dlm
