/// One node's part of the lock manager: a state machine without I/O. Calls of the node's own users, messages and
/// changes of membership go in, actions come out (take_actions()).
///
/// Its parts are in dlm/engine/. A request for a lock goes through them so:
///
///     OwnLocks        sends it to the resource's master. If this node knows none, it goes through the directory
///     Directory       passes it on to the master; where there is none, the node that asks becomes it
///     MasteredLocks   grants it, or lets it wait and tells those that have locks in its way
///     OwnLocks        gets the answer, and the operation is complete
///
/// Each of these may be on another node. What a node says to itself takes the same way (Inbox), without a network.
///
/// A node's death comes with a view that is without it:
///
///     Recovery        stops all work, and goes through the steps of a recovery together with the other nodes
///     MasteredLocks   drops what the dead node had, and blocks what it may have changed
///     Directory       begins anew: masters enter what they master, and what the dead one mastered gets a new master
///     OwnLocks        reports what the masters may not know, and sends again what was not answered
///     Recovery        unblocks what the dead node may have changed, when its journal is replayed
///
/// RangeLocks are the locks on bytes of files (POSIX). Their requests go from owner to master, too.
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "dlm/dump.h"
#include "dlm/engine/recovery.h"

namespace corral::dlm {

class Engine {
 public:
  Engine(Member self, const Clock& clock, Limits limits, FamilyOf family_of = family_of_its_own);
  Engine(const Engine&) = delete;
  Engine& operator=(const Engine&) = delete;

  // What the node's own users ask for. Each operation ends in one CompleteAction; a lock has at most one at a time
  // (else EBUSY). A lock that is refused or cancelled before it was ever granted is gone with that.

  Result<LockId> lock(const ResourceName& name, Mode mode, LockFlags flags);
  /// With flags.value, a holder of PW or EX that does not raise the mode writes `value`.
  Result<> convert(LockId lock, Mode mode, LockFlags flags, const std::array<std::byte, kLockValueBytes>& value);
  Result<> unlock(LockId lock, LockFlags flags, const std::array<std::byte, kLockValueBytes>& value);
  /// Asks for the end of a request or conversion; it completes with ECANCELED, or as if never asked if that was faster.
  /// A down-conversion waits for no other lock and is not cancelled.
  Result<> cancel(LockId lock);

  /// Gives up the mastership of the lockspace's unused families, and forgets which other nodes mastered such families.
  /// The next request for one then needs neither this node nor its former master.
  void forget_unused(LockspaceId lockspace);

  // POSIX locks of the node's own processes: see RangeLocks. The node must have a CW lock on the name for as long as
  // range_in_use() says that it has locks or operations there.

  std::uint64_t begin_range(const ResourceName& name, RangeAction action, const HeldRange& wanted);
  void cancel_range(std::uint64_t operation);
  std::vector<std::uint64_t> find_range_deadlock(std::uint64_t operation) { return ranges_.find_deadlock(operation); }
  void exempt_range_from_deadlock(std::uint64_t operation) { ranges_.exempt_from_deadlock(operation); }
  void end_range_deadlock(std::uint64_t operation);
  bool range_in_use(const ResourceName& name) const { return ranges_.in_use(name); }
  /// Is the resource mastered here?
  bool masters(const ResourceName& name) const { return resources_.master_of(name) == node_.self; }

  // Membership, and what other nodes say.

  /// The view's number is higher than the last one's. What dead nodes may have written under locks stays blocked until
  /// recovered() says that their journals were replayed; every member of the newest view is told so.
  void enter_view(const View& view);
  void recovered(Member member);
  /// Follows a PausedAction.
  void continue_recovery() { recovery_.start_slice(); }
  void connected(Member peer) { recovery_.connected(peer); }
  void received(const FrameHeader& header, std::vector<Message> messages);
  /// This node leaves although others may never answer. What they were asked is done for this node, from now on at
  /// once: a lock that it gives up is gone, one that it does not have is not granted. Masters are told all the same.
  void expect_no_replies();

  // Upgrades (saved_locks.h).

  bool can_be_saved() const { return running() && ranges_.is_idle(); }
  SavedLocks save() const;
  /// Call this before the first view.
  void restore(const SavedLocks& saved);

  std::vector<Action> take_actions() { return std::exchange(node_.actions, {}); }
  bool has_actions() const { return !node_.actions.empty(); }

  Member self() const { return node_.self; }
  const View& view() const { return node_.view; }
  bool running() const { return node_.running(); }
  bool out_of_cluster() const { return node_.out_of_cluster(); }
  std::size_t locks() const { return own_.size(); }
  std::uint64_t memory_bytes() const;
  const EngineCounters& counters() const { return own_.counters(); }
  Dump dump(DumpScope scope = DumpScope::all) const;
  /// Dump::state.
  std::string describe_state() const { return recovery_.describe_state(); }

 private:
  void get_on_with(LockId id);
  void handle(Member from, Message& message);
  DumpedLock dump_owned(const OwnLock& lock) const;

  ThisNode node_;
  Resources resources_;
  Directory directory_;
  MasteredLocks mastered_;
  OwnLocks own_;
  RangeLocks ranges_;
  Inbox inbox_;
  Recovery recovery_;
};

}  // namespace corral::dlm
