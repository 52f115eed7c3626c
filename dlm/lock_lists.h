/// The granted, converting and waiting queues of one resource at its master, each in FIFO order. Per-mode counters make
/// compatibility checks O(1).
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

#include <boost/intrusive/list.hpp>

#include "base/clock.h"
#include "dlm/message.h"
#include "dlm/types.h"

namespace corral::dlm {

/// The master's record of a lock. The engine owns it, and it is linked into exactly one queue.
struct QueuedLock : boost::intrusive::list_base_hook<> {
  enum class State : std::uint8_t { granted, converting, waiting };

  explicit QueuedLock(LockOwner lock_owner) : owner(lock_owner) {}
  LockOwner owner;
  State state = State::waiting;
  Mode granted = Mode::null;    ///< valid unless the state is waiting
  Mode requested = Mode::null;  ///< valid unless the state is granted
  LockFlags flags;              ///< of the request
  Mode told = Mode::null;       ///< the strongest mode named in a blocking callback so far
  Time since{};                 ///< when it entered this state
};

/// Whether such a request may bypass the FIFO order.
inline bool may_pass_others(LockFlags flags) {
  return flags.during_recovery;
}

class LockLists {
 public:
  using List = boost::intrusive::list<QueuedLock>;

  bool empty() const { return granted_.empty() && converting_.empty() && waiting_.empty(); }
  std::size_t size() const { return granted_.size() + converting_.size() + waiting_.size(); }
  const List& granted() const { return granted_; }
  const List& converting() const { return converting_; }
  const List& waiting() const { return waiting_; }
  List& in(QueuedLock::State state);

  /// Links an unlinked lock. Its modes and flags must already be those of the new state.
  void enter(QueuedLock& lock, QueuedLock::State state, Time now);
  void leave(QueuedLock& lock);

  /// Whether another lock is granted in an incompatible mode.
  bool conflicts(const QueuedLock& lock, Mode mode) const;
  /// Whether another lock is converting to, or waiting for, this mode.
  bool others_want(const QueuedLock& lock, Mode mode) const;
  /// Whether any converting or waiting lock may_pass_others().
  bool any_may_pass() const { return unordered_ > 0; }
  /// True if the survivors' locks exclude every mode in which a dead node could have written.
  bool excludes_writers() const;

 private:
  List granted_;
  List converting_;
  List waiting_;
  std::array<std::uint32_t, kModes> granted_in_{};    ///< locks per granted mode, converting ones too
  std::array<std::uint32_t, kModes> requested_in_{};  ///< locks per requested mode, converting and waiting
  std::size_t unordered_ = 0;                         ///< converting and waiting ones that may pass others
};

}  // namespace corral::dlm
