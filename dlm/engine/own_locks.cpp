#include "dlm/engine/own_locks.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "dlm/engine/directory.h"

namespace corral::dlm {

namespace {

int error_of(ReplyCode code) {
  switch (code) {
    case ReplyCode::would_block:
      return EAGAIN;
    case ReplyCode::deadlock:
      return EDEADLK;
    case ReplyCode::cancelled:
      return ECANCELED;
    case ReplyCode::no_room:
      return ENOLCK;
    case ReplyCode::granted:
    case ReplyCode::queued:
    case ReplyCode::unlocked:
      break;
  }
  return 0;
}

}  // namespace

OwnLocks::~OwnLocks() {
  for (Resource& resource : resources_.in_order())
    resource.owned.clear();
}

OwnLock* OwnLocks::find(LockId id) {
  auto found = locks_.find(id);
  return found == locks_.end() ? nullptr : &found->second;
}

Result<LockId> OwnLocks::lock(const ResourceName& name, Mode mode, LockFlags flags) {
  if (node_.out_of_cluster()) return fail(ESHUTDOWN);
  if (locks_.size() >= node_.limits.locks) return fail(ENOLCK, "this node has {} locks already", locks_.size());
  Resource& resource = resources_.use(name);
  const LockId id(next_lock_++);
  OwnLock& lock = locks_[id];
  lock.id = id;
  lock.resource = &resource;
  resource.owned.push_back(lock);
  begin(lock, Operation::request, mode, flags, false);
  return id;
}

Result<> OwnLocks::convert(LockId id, Mode mode, LockFlags flags, const std::array<std::byte, kLockValueBytes>& value) {
  if (node_.out_of_cluster()) return fail(ESHUTDOWN);
  OwnLock* lock = find(id);
  if (lock == nullptr) return fail(EINVAL);
  if (lock->pending.operation != Operation::none) return fail(EBUSY);
  CHECK_INVARIANT(lock->granted.has_value());
  const bool written = write_value(*lock, mode, flags, value);
  begin(*lock, Operation::convert, mode, flags, written);
  return {};
}

Result<> OwnLocks::unlock(LockId id, LockFlags flags, const std::array<std::byte, kLockValueBytes>& value) {
  if (node_.out_of_cluster()) return fail(ESHUTDOWN);
  OwnLock* lock = find(id);
  if (lock == nullptr) return fail(EINVAL);
  if (lock->pending.operation != Operation::none) return fail(EBUSY);
  const bool written = write_value(*lock, std::nullopt, flags, value);
  begin(*lock, Operation::unlock, Mode::null, flags, written);
  return {};
}

Result<> OwnLocks::cancel(LockId id) {
  OwnLock* lock = find(id);
  if (lock == nullptr) return fail(EINVAL);
  Pending& pending = lock->pending;
  // A down-conversion never waits for another lock, and has already written its value.
  const bool cancellable =
      pending.operation == Operation::request ||
      (pending.operation == Operation::convert && !is_down_conversion(*lock->granted, pending.mode));
  if (!cancellable || pending.cancel) return {};
  // An operation that no master has seen is cancelled here. Otherwise the master decides.
  if (!pending.ever_sent && pending.progress == Progress::unsent) {
    complete(*lock, ECANCELED);
    return {};
  }
  pending.cancel = true;
  if (pending.progress == Progress::queued) node_.post(pending.sent_to, Cancel{id});
  return {};
}

void OwnLocks::begin(OwnLock& lock, Operation operation, Mode mode, LockFlags flags, bool value_written) {
  CHECK_INVARIANT(lock.pending.operation == Operation::none);
  operations_.push_back(lock);
  lock.pending = {};
  lock.pending.operation = operation;
  lock.pending.mode = mode;
  lock.pending.flags = flags;
  lock.pending.value_written = value_written;
  lock.pending.order = next_order_++;
  lock.pending.since = node_.clock.recent();
  submit(lock);
}

/// Updates the owner's copy at once, and the operation carries it to the master. Returns false if the operation writes
/// no value.
bool OwnLocks::write_value(OwnLock& lock, std::optional<Mode> to, LockFlags flags,
                           const std::array<std::byte, kLockValueBytes>& value) {
  if (!flags.value || value_transfer(lock.granted, to) != ValueTransfer::write) return false;
  lock.value.bytes = value;
  lock.value.valid = true;
  ++lock.value.sequence;
  return true;
}

/// Sends the operation, or defers it during a recovery or a master lookup.
void OwnLocks::submit(OwnLock& lock) {
  CHECK_INVARIANT(lock.pending.operation != Operation::none && lock.pending.progress == Progress::unsent);
  if (!node_.running()) return;
  Family& family = *lock.resource->family;
  if (family.master) {
    transmit(lock, *family.master);
    return;
  }
  CHECK_INVARIANT(lock.pending.operation == Operation::request);
  if (family.asking) return;
  family.asking = true;
  transmit(lock, directory_node(node_.view, node_.family_of(lock.resource->name)));
}

void OwnLocks::submit_unsent(Family& family) {
  std::vector<OwnLock*> unsent;
  for (Resource& resource : family.resources) {
    for (OwnLock& lock : resource.owned) {
      if (lock.pending.operation != Operation::none && lock.pending.progress == Progress::unsent)
        unsent.push_back(&lock);
    }
  }
  submit_in_order(std::move(unsent));
}

void OwnLocks::submit_in_order(std::vector<OwnLock*> locks) {
  std::ranges::sort(locks, {}, [](const OwnLock* lock) { return lock->pending.order; });
  for (OwnLock* lock : locks)
    submit(*lock);
}

void OwnLocks::transmit(OwnLock& lock, Member to) {
  Pending& pending = lock.pending;
  pending.sent_to = to;
  if (to == node_.self) {
    ++counters_.local_operations;
  } else {
    Asked& asked = asked_.at(to.node);
    if (asked.in_flight >= node_.limits.operations_in_flight && !expects_no_replies_) {
      pending.progress = Progress::backlogged;
      asked.backlog.push_back(lock.id);
      return;
    }
    ++asked.in_flight;
    ++counters_.remote_operations;
  }
  pending.progress = Progress::sent;
  pending.ever_sent = true;
  switch (pending.operation) {
    case Operation::request:
      node_.post(to, Request{node_.self, lock.id, pending.mode, pending.flags, 0, lock.resource->name});
      break;
    case Operation::convert:
      node_.post(to, Convert{lock.id, pending.mode, pending.flags, pending.value_written, lock.value});
      break;
    case Operation::unlock:
      node_.post(to, Unlock{lock.id, pending.value_written, lock.value});
      break;
    case Operation::none:
      CHECK_INVARIANT(false);
  }
}

/// Called on the first reply to an operation, which frees one in-flight credit.
void OwnLocks::answered(OwnLock& lock) {
  if (lock.pending.progress != Progress::sent) return;
  lock.pending.progress = Progress::queued;
  if (lock.pending.sent_to == node_.self) return;
  --asked_.at(lock.pending.sent_to.node).in_flight;
  pump_backlog(lock.pending.sent_to.node);
}

void OwnLocks::pump_backlog(NodeId node) {
  Asked& asked = asked_.at(node);
  while (!asked.backlog.empty() && asked.in_flight < node_.limits.operations_in_flight) {
    OwnLock* lock = find(asked.backlog.front());
    asked.backlog.pop_front();
    CHECK_INVARIANT(lock != nullptr && lock->pending.progress == Progress::backlogged);
    transmit(*lock, lock->pending.sent_to);
  }
}

void OwnLocks::handle(Member from, const Reply& reply) {
  OwnLock* lock = find(reply.lock);
  const bool expected = lock != nullptr && lock->pending.operation != Operation::none &&
                        (lock->pending.progress == Progress::sent || lock->pending.progress == Progress::queued);
  if (!expected && expects_no_replies_) {
    if (lock == nullptr && reply.code == ReplyCode::granted) node_.post(from, Unlock{reply.lock, false, {}});
    if (lock == nullptr && reply.code == ReplyCode::queued) node_.post(from, Cancel{reply.lock});
    return;
  }
  if (!expected) return node_.fault(from, "replies to an operation that was not sent");
  const std::string_view wrong = objection_to(reply, from, *lock);
  if (!wrong.empty()) return node_.fault(from, wrong);
  const Operation operation = lock->pending.operation;
  answered(*lock);
  if (operation == Operation::request) learn_master(*lock->resource->family, from);
  if (reply.code == ReplyCode::queued) {
    lock->pending.sent_to = from;
    if (operation == Operation::convert) lock->granted = reply.mode;
    if (lock->pending.cancel) node_.post(from, Cancel{lock->id});
    return;
  }
  if (reply.code == ReplyCode::granted) return finish_granted(*lock, reply);
  if (operation == Operation::convert) {
    lock->granted = reply.mode;
  } else {
    lock->granted.reset();
    if (reply.code == ReplyCode::would_block) lock->value = reply.value;
  }
  complete(*lock, error_of(reply.code));
}

/// Returns the protocol rule that this reply violates, or an empty string.
std::string_view OwnLocks::objection_to(const Reply& reply, Member from, const OwnLock& lock) const {
  const Operation operation = lock.pending.operation;
  if (operation != Operation::request && lock.pending.sent_to != from) return "replies in place of the master";
  const bool refused = reply.code != ReplyCode::granted && reply.code != ReplyCode::queued;
  if (operation == Operation::request && lock.resource->queue && from != node_.self && !refused)
    return "replies as the master, which is this node";
  const bool unlocks = operation == Operation::unlock;
  return unlocks == (reply.code == ReplyCode::unlocked) ? "" : "sends the reply of another operation";
}

void OwnLocks::learn_master(Family& family, Member master) {
  // A refusal can be delayed for so long that another node has become the master.
  const bool known = family.master == master || family.master == node_.self || family.holds_certainly();
  if (!known) family.master = master;
  if (std::exchange(family.asking, false)) submit_unsent(family);
}

void OwnLocks::finish_granted(OwnLock& lock, const Reply& reply) {
  if (value_transfer(lock.granted, reply.mode) == ValueTransfer::read) lock.value = reply.value;
  lock.granted = reply.mode;
  complete(lock, 0);
}

void OwnLocks::complete(OwnLock& lock, int error) {
  node_.actions.emplace_back(CompleteAction{lock.id, {error, lock.granted, lock.value}});
  operations_.erase(operations_.iterator_to(lock));
  if (lock.granted) {
    lock.pending = {};
  } else {
    drop(lock);
  }
}

void OwnLocks::drop(OwnLock& lock) {
  Resource& resource = *lock.resource;
  resource.owned.erase(resource.owned.iterator_to(lock));
  locks_.erase(lock.id);
  resources_.release_if_unused(resource);
}

void OwnLocks::handle(Member, const Blocking& blocking) {
  OwnLock* lock = find(blocking.lock);
  if (lock == nullptr || !lock->granted) return;
  if (!compatible(*lock->granted, blocking.mode)) node_.actions.emplace_back(BlockingAction{lock->id, blocking.mode});
}

void OwnLocks::handle(Member from, const YouAreMaster& appointment) {
  OwnLock* lock = find(appointment.lock);
  const bool expected = lock != nullptr && lock->resource->name == appointment.name &&
                        lock->pending.operation == Operation::request && lock->pending.progress == Progress::sent;
  if (!expected && expects_no_replies_) return node_.post(from, Forget{node_.family_of(appointment.name)});
  if (!expected) return node_.fault(from, "makes this node master of a resource that it did not request");
  Family& family = *lock->resource->family;
  if (family.master != node_.self) {
    if (family.holds_certainly())
      return node_.fault(from, "makes this node master of a resource that has another master");
    resources_.become_master(family, true);
  }
  answered(*lock);
  lock->pending.progress = Progress::unsent;
  if (std::exchange(family.asking, false)) {
    submit_unsent(family);
  } else {
    submit(*lock);
  }
}

void OwnLocks::stop() {
  asked_.clear();
  for (const Member& member : node_.view.members) {
    if (member != node_.self) asked_[member.node] = {};
  }
  for (OwnLock& lock : operations_)
    lock.pending.progress = Progress::unsent;
}

std::vector<OwnLock*> OwnLocks::with_operations() {
  std::vector<OwnLock*> locks;
  for (OwnLock& lock : operations_)
    locks.push_back(&lock);
  return locks;
}

void OwnLocks::report(OwnLock& lock) {
  const Mode held = surely_held(lock);
  node_.post(*lock.resource->family->master, Report{lock.id, held, lock.leaving(), lock.value, lock.resource->name});
}

void OwnLocks::report_in_flight(const std::vector<Member>& masters) {
  for (OwnLock& lock : operations_) {
    if (!lock.pending.ever_sent) continue;
    for (const Member master : masters) {
      // The directory may have forwarded a request to any node.
      if (!lock.granted)
        node_.post(master, Report{lock.id, Mode::null, true, {}, lock.resource->name});
      else if (lock.resource->family->master == master)
        report(lock);
    }
  }
}

/// The master may have executed an in-flight operation and granted other locks on that basis. So the owner reports no
/// more than the operation would leave, and a conversion restarts from there.
Mode OwnLocks::surely_held(OwnLock& lock) {
  CHECK_INVARIANT(lock.granted.has_value());
  Pending& pending = lock.pending;
  if (!pending.ever_sent) return *lock.granted;
  if (pending.operation == Operation::unlock) return Mode::null;
  if (pending.operation != Operation::convert) return *lock.granted;
  lock.granted = meet(*lock.granted, pending.mode);
  return *lock.granted;
}

void OwnLocks::resume() {
  for (OwnLock& lock : operations_)
    submit(lock);
}

void OwnLocks::fail_all(int error) {
  for (OwnLock* lock : with_operations())
    complete(*lock, error);
}

std::vector<LockId> OwnLocks::expect_no_replies() {
  expects_no_replies_ = true;
  for (auto& [node, asked] : asked_)
    for (LockId waiting : std::exchange(asked.backlog, {}))
      transmit(*find(waiting), *node_.view.find(node));
  std::vector<LockId> unanswered;
  for (const OwnLock* lock : with_operations())
    unanswered.push_back(lock->id);
  return unanswered;
}

void OwnLocks::end_without_reply(LockId id) {
  OwnLock* found = find(id);
  if (found == nullptr || !waits_for_others(*found)) return;
  OwnLock& lock = *found;
  const Pending& pending = lock.pending;
  const bool lowers = pending.operation == Operation::convert && is_down_conversion(*lock.granted, pending.mode);
  const bool unlocks = pending.operation == Operation::unlock;
  if (lowers) lock.granted = pending.mode;
  if (unlocks) lock.granted.reset();
  complete(lock, lowers || unlocks ? 0 : ECANCELED);
}

/// False if this node is the master, because the operation then completes at once, or after a cancel. If it is only
/// the directory node, it has forwarded the request.
bool OwnLocks::waits_for_others(const OwnLock& lock) const {
  const Pending& pending = lock.pending;
  const bool asked_here = pending.progress != Progress::unsent && pending.sent_to == node_.self &&
                          lock.resource->family->master == node_.self;
  return pending.operation != Operation::none && !asked_here;
}

}  // namespace corral::dlm
