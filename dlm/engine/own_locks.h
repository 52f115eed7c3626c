/// The owner side: this node's own locks. Each operation is sent to the master, whose reply completes it. A local
/// master is addressed in the same way (ThisNode::post).
///
/// A request goes to the family's last known master. If none is known, the first request goes through the directory,
/// and the family's other requests wait for its reply. During recovery all requests wait. Each master gets at most
/// Limits::operations_in_flight operations at a time, and the rest wait in a backlog.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <map>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/result.h"
#include "dlm/engine/resources.h"
#include "dlm/saved_locks.h"

namespace corral::dlm {

struct EngineCounters {
  std::uint64_t local_operations = 0;   ///< handled by this node as owner and master
  std::uint64_t remote_operations = 0;  ///< sent to a master on another node
};

class OwnLocks {
 public:
  OwnLocks(ThisNode& node, Resources& resources) : node_(node), resources_(resources) {}
  ~OwnLocks();
  OwnLocks(const OwnLocks&) = delete;
  OwnLocks& operator=(const OwnLocks&) = delete;

  // Requests from local users. See Engine.

  Result<LockId> lock(const ResourceName& name, Mode mode, LockFlags flags);
  Result<> convert(LockId id, Mode mode, LockFlags flags, const std::array<std::byte, kLockValueBytes>& value);
  Result<> unlock(LockId id, LockFlags flags, const std::array<std::byte, kLockValueBytes>& value);
  Result<> cancel(LockId id);

  // Messages from masters and the directory.

  void handle(Member from, const Reply& reply);
  void handle(Member from, const Blocking& blocking);
  void handle(Member from, const YouAreMaster& appointment);

  // Recovery.

  /// Called on a view change, which discards all in-flight operations.
  void stop();
  /// Reports a granted lock to its master.
  void report(OwnLock& lock);
  /// Tells these masters of the locks whose operation they may have seen, which are all that can differ there.
  void report_in_flight(const std::vector<Member>& masters);
  /// Resends the unanswered operations.
  void resume();
  /// Fails every operation with this error.
  void fail_all(int error);

  // Shutdown. See Engine::expect_no_replies().

  bool expects_no_replies() const { return expects_no_replies_; }
  /// Returns the locks for which end_without_reply() is to be called.
  [[nodiscard]] std::vector<LockId> expect_no_replies();
  /// Ends the lock's operation if it waits for another node.
  void end_without_reply(LockId id);

  // Upgrades. A master knows a lock by its number, so the numbers continue.

  std::uint64_t next_lock() const { return next_lock_; }
  void set_next_lock(std::uint64_t number) { next_lock_ = number; }
  void restore(Resource& resource, const SavedLocks::Granted& saved);

  std::size_t size() const { return locks_.size(); }
  const EngineCounters& counters() const { return counters_; }

 private:
  using Operation = OwnLock::Operation;
  using Progress = OwnLock::Progress;
  using Pending = OwnLock::Pending;

  /// The operations sent to one peer.
  struct Asked {
    std::size_t in_flight = 0;
    std::deque<LockId> backlog{};
  };

  OwnLock* find(LockId id);
  void begin(OwnLock& lock, Operation operation, Mode mode, LockFlags flags, bool value_written);
  bool write_value(OwnLock& lock, std::optional<Mode> to, LockFlags flags,
                   const std::array<std::byte, kLockValueBytes>& value);
  void submit(OwnLock& lock);
  void submit_unsent(Family& family);
  void submit_in_order(std::vector<OwnLock*> locks);
  void transmit(OwnLock& lock, Member to);
  void answered(OwnLock& lock);
  void pump_backlog(NodeId node);
  std::string_view objection_to(const Reply& reply, Member from, const OwnLock& lock) const;
  void learn_master(Family& family, Member master);
  void finish_granted(OwnLock& lock, const Reply& reply);
  void complete(OwnLock& lock, int error);
  void drop(OwnLock& lock);
  bool waits_for_others(const OwnLock& lock) const;
  std::vector<OwnLock*> with_operations();
  Mode surely_held(OwnLock& lock);

  ThisNode& node_;
  Resources& resources_;
  std::unordered_map<LockId, OwnLock> locks_;
  /// The locks that have an operation, in the order of their operations.
  boost::intrusive::list<OwnLock, boost::intrusive::base_hook<OperationHook>> operations_;
  std::uint64_t next_lock_ = 1;
  std::uint64_t next_order_ = 1;
  std::map<NodeId, Asked> asked_;  ///< the other members of the view
  bool expects_no_replies_ = false;
  EngineCounters counters_;
};

}  // namespace corral::dlm
