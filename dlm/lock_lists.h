/// The locks on one resource at its master: granted, converting and waiting ones, each in the order in which they came
/// to that state. Their modes are counted, so what is asked of all of them costs the same however many there are.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>

#include <boost/intrusive/list.hpp>

#include "base/clock.h"
#include "dlm/message.h"
#include "dlm/types.h"

namespace corral::dlm {

/// A lock at its master. Owned by the engine, linked in one of the lists of one queue.
struct QueuedLock : boost::intrusive::list_base_hook<> {
  enum class State : std::uint8_t { granted, converting, waiting };

  explicit QueuedLock(LockOwner lock_owner) : owner(lock_owner) {}
  LockOwner owner;
  State state = State::waiting;
  Mode granted = Mode::null;    ///< where state is not waiting
  Mode requested = Mode::null;  ///< where state is not granted
  LockFlags flags;              ///< of the request
  Mode told = Mode::null;       ///< the strongest mode that its owner was told to be in the way of
  bool confirmed = true;        ///< by its owner, in the present view
  Time since{};                 ///< in this state
};

/// Whether such a request does not keep to the order of those that wait.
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

  /// The lock is in no list; its modes and flags are those that it has in the new state.
  void enter(QueuedLock& lock, QueuedLock::State state, Time now);
  void leave(QueuedLock& lock);

  /// Does another lock have a mode that is incompatible with this one?
  bool conflicts(const QueuedLock& lock, Mode mode) const;
  /// Does another lock convert to the mode, or wait for it?
  bool others_want(const QueuedLock& lock, Mode mode) const;
  /// Does one convert or wait that may_pass_others()?
  bool any_may_pass() const { return unordered_ > 0; }
  /// True if every mode in which the dead may have written is excluded by what survivors hold.
  bool excludes_writers() const;

 private:
  List granted_;
  List converting_;
  List waiting_;
  std::array<std::uint32_t, kModes> granted_in_{};    ///< locks per granted mode, converting ones too
  std::array<std::uint32_t, kModes> requested_in_{};  ///< locks per mode asked for, converting and waiting
  std::size_t unordered_ = 0;                         ///< converting and waiting ones that may pass others
};

}  // namespace corral::dlm
