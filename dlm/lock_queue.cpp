#include "dlm/lock_queue.h"

#include <algorithm>

#include "base/check.h"

namespace corral::dlm {

using State = QueuedLock::State;

LockQueue::~LockQueue() {
  CHECK_INVARIANT(locks_.empty());
}

void LockQueue::request(QueuedLock& lock, Mode mode, LockFlags flags, Time now, Events& events) {
  CHECK_INVARIANT(!lock.is_linked());
  lock.requested = mode;
  lock.flags = flags;
  if (can_grant_now(lock, mode, flags, false)) {
    grant(lock, now, events);
    tell_holders(events);
    return;
  }
  if (flags.no_queue && (blocked_by_.empty() || !flags.after_recovery)) return refuse(lock, events);
  locks_.enter(lock, State::waiting, now);
  events.push_back({QueueEvent::Kind::reply, lock.owner, ReplyCode::queued});
  // A lock for recovery may pass what waits ahead of it.
  grant_pending(now, events);
  tell_holders(events);
}

/// A new lock that does not wait.
void LockQueue::refuse(QueuedLock& lock, Events& events) {
  if (lock.flags.no_queue_blocking) tell_holders_of(lock.requested, lock, events);
  events.push_back({QueueEvent::Kind::reply, lock.owner, ReplyCode::would_block});
}

/// Those that waited only for dead nodes to be recovered.
void LockQueue::refuse_attempts(Events& events) {
  LockLists::List& waiting = locks_.in(State::waiting);
  for (auto at = waiting.begin(); at != waiting.end();) {
    QueuedLock& lock = *at++;
    if (!lock.flags.no_queue) continue;
    locks_.leave(lock);
    refuse(lock, events);
  }
}

void LockQueue::convert(QueuedLock& lock, Mode mode, LockFlags flags, Time now, Events& events) {
  CHECK_INVARIANT(lock.is_linked() && lock.state == State::granted);
  lock.requested = mode;
  lock.flags = flags;
  if (can_grant_now(lock, mode, flags, true)) {
    locks_.leave(lock);
    grant(lock, now, events);
    grant_pending(now, events);
    tell_holders(events);
    return;
  }
  if (flags.no_queue) {
    if (flags.no_queue_blocking) tell_holders_of(mode, lock, events);
    events.push_back({QueueEvent::Kind::reply, lock.owner, ReplyCode::would_block, lock.granted});
    return;
  }
  if (deadlocks(lock)) {
    events.push_back({QueueEvent::Kind::reply, lock.owner, ReplyCode::deadlock, lock.granted});
    return;
  }
  convert_in_queue(lock, now, events);
}

void LockQueue::convert_in_queue(QueuedLock& lock, Time now, Events& events) {
  locks_.leave(lock);
  locks_.enter(lock, State::converting, now);
  events.push_back({QueueEvent::Kind::reply, lock.owner, ReplyCode::queued, lock.granted});
  tell_holders(events);
}

void LockQueue::unlock(QueuedLock& lock, Time now, Events& events) {
  locks_.leave(lock);
  events.push_back({QueueEvent::Kind::reply, lock.owner, ReplyCode::unlocked});
  grant_pending(now, events);
  tell_holders(events);
}

bool LockQueue::cancel(QueuedLock& lock, Time now, Events& events) {
  if (lock.state == State::granted) return false;
  const bool gone = lock.state == State::waiting;
  locks_.leave(lock);
  if (!gone) locks_.enter(lock, State::granted, now);
  events.push_back({QueueEvent::Kind::reply, lock.owner, ReplyCode::cancelled, gone ? Mode::null : lock.granted});
  // What waited behind it may be first now.
  grant_pending(now, events);
  tell_holders(events);
  return gone;
}

void LockQueue::write_value(const LockValue& value) {
  if (value.sequence > value_.sequence) value_ = value;
}

void LockQueue::drop_waiting(const std::function<void(QueuedLock&)>& gone) {
  for (LockLists::List& converting = locks_.in(State::converting); !converting.empty();) {
    QueuedLock& lock = converting.front();
    const Time since = lock.since;
    locks_.leave(lock);
    locks_.enter(lock, State::granted, since);
  }
  for (LockLists::List& waiting = locks_.in(State::waiting); !waiting.empty();) {
    QueuedLock& lock = waiting.front();
    locks_.leave(lock);
    gone(lock);
  }
}

void LockQueue::remove(QueuedLock& lock) {
  CHECK_INVARIANT(lock.state == State::granted);
  locks_.leave(lock);
}

void LockQueue::restore(QueuedLock& lock, Mode mode, Time now) {
  if (lock.is_linked()) {
    CHECK_INVARIANT(lock.state == State::granted);
    locks_.leave(lock);
  }
  lock.granted = mode;
  locks_.enter(lock, State::granted, now);
}

void LockQueue::resume(Time now, Events& events) {
  for (const State state : {State::granted, State::converting}) {
    for (QueuedLock& lock : locks_.in(state))
      lock.told = Mode::null;
  }
  grant_pending(now, events);
  if (blocked_by_.empty()) {
    refuse_attempts(events);
    grant_pending(now, events);
  }
  tell_holders(events);
}

bool LockQueue::admits(const QueuedLock& lock, Mode mode, LockFlags flags, bool conversion) const {
  if (locks_.conflicts(lock, mode)) return false;
  const bool harmless = mode == Mode::null || (conversion && is_down_conversion(lock.granted, mode));
  return blocked_by_.empty() || flags.during_recovery || harmless;
}

bool LockQueue::can_grant_now(const QueuedLock& lock, Mode mode, LockFlags flags, bool conversion) const {
  if (!admits(lock, mode, flags, conversion)) return false;
  if (conversion || may_pass_others(flags)) return true;
  return locks_.converting().empty() && locks_.waiting().empty();
}

bool LockQueue::can_grant_queued(const QueuedLock& lock) const {
  const bool conversion = lock.state == State::converting;
  if (!admits(lock, lock.requested, lock.flags, conversion)) return false;
  if (may_pass_others(lock.flags)) return true;
  if (conversion) return &locks_.converting().front() == &lock;
  return locks_.converting().empty() && &locks_.waiting().front() == &lock;
}

bool LockQueue::deadlocks(const QueuedLock& lock) const {
  // It would wait behind all of them, and one that waits for it to give up its granted mode never moves. That goes for
  // one that may pass, too: what it waits for besides may be behind that one.
  return std::ranges::any_of(locks_.converting(),
                             [&](const QueuedLock& ahead) { return !compatible(lock.granted, ahead.requested); });
}

void LockQueue::grant(QueuedLock& lock, Time now, Events& events) {
  lock.granted = lock.requested;
  lock.told = Mode::null;
  locks_.enter(lock, State::granted, now);
  events.push_back({QueueEvent::Kind::reply, lock.owner, ReplyCode::granted, lock.granted});
}

void LockQueue::grant_pending(Time now, Events& events) {
  while (grant_first_possible(State::converting, now, events)) {
  }
  while (grant_first_possible(State::waiting, now, events)) {
  }
}

bool LockQueue::grant_first_possible(State state, Time now, Events& events) {
  LockLists::List& list = locks_.in(state);
  // All but the first are worth a look only if they may pass it.
  auto last = list.empty() || locks_.any_may_pass() ? list.end() : std::next(list.begin());
  auto found = std::find_if(list.begin(), last, [this](const QueuedLock& lock) { return can_grant_queued(lock); });
  if (found == last) return false;
  QueuedLock& lock = *found;
  locks_.leave(lock);
  grant(lock, now, events);
  return true;
}

void LockQueue::tell_holders(Events& events) {
  if (locks_.converting().empty() && locks_.waiting().empty()) return;
  for (const State state : {State::granted, State::converting}) {
    for (QueuedLock& holder : locks_.in(state)) {
      for (std::size_t mode = kModes - 1; mode > index(holder.told); --mode) {
        if (!locks_.others_want(holder, kAllModes[mode]) || compatible(holder.granted, kAllModes[mode])) continue;
        holder.told = kAllModes[mode];
        events.push_back({QueueEvent::Kind::blocking, holder.owner, ReplyCode::granted, holder.told});
        break;
      }
    }
  }
}

void LockQueue::tell_holders_of(Mode mode, const QueuedLock& asking, Events& events) {
  for (const State state : {State::granted, State::converting}) {
    for (QueuedLock& holder : locks_.in(state)) {
      if (&holder == &asking || compatible(holder.granted, mode) || holder.told >= mode) continue;
      // Not remembered in `told`: the request does not wait, and the next one has to be heard as well.
      events.push_back({QueueEvent::Kind::blocking, holder.owner, ReplyCode::granted, mode});
    }
  }
}

}  // namespace corral::dlm
