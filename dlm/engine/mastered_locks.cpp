#include "dlm/engine/mastered_locks.h"

#include <algorithm>

#include "base/check.h"

namespace corral::dlm {

namespace {
LockValue holders_against(const LockQueue& queue, Mode mode) {
  std::uint64_t nodes = 0;
  for (const LockLists::List* list : {&queue.locks().granted(), &queue.locks().converting()})
    for (const QueuedLock& lock : *list)
      if (!compatible(lock.granted, mode)) nodes |= std::uint64_t{1} << lock.owner.node.node.value;
  return LockValue::naming(nodes);
}
}  // namespace

MasteredLocks::~MasteredLocks() {
  for (Resource& resource : resources_.in_order())
    abandon(resource);
}

MasteredLocks::Queued* MasteredLocks::find(const LockOwner& owner) {
  auto found = locks_.find(owner);
  return found == locks_.end() ? nullptr : &found->second;
}

void MasteredLocks::handle(Member from, const Request& request) {
  if (!node_.view.contains(request.owner))
    return node_.fault(from, "passes on a request of a node that is not a member");
  Family* family = resources_.find_family(node_.family_of(request.name));
  if (family != nullptr && family->master == node_.self) {
    if (!hands_over(*family, request)) return request_here(resources_.use(request.name), request);
    resources_.erase(*family);
  }
  // Messages are ordered, so the directory already knows that this node dropped the family.
  directory_.pass_on(from, request);
}

/// A node that requests CW, or one resource of a larger family, will probably request more, so it should be the master.
/// This node hands the family over if it has no locks or value blocks in it.
bool MasteredLocks::hands_over(const Family& family, const Request& request) const {
  const bool comes_back = request.mode == Mode::concurrent_write || node_.family_of(request.name) != request.name;
  return request.owner != node_.self && comes_back &&
         std::ranges::all_of(family.resources, [](const Resource& resource) {
           return resource.is_unused() && resource.queue->value().sequence == 0;
         });
}

void MasteredLocks::request_here(Resource& resource, const Request& request) {
  const LockOwner owner{request.owner, request.lock};
  if (resource.queue->locks().size() >= node_.limits.locks_per_resource)
    return node_.post(request.owner, Reply{request.lock, ReplyCode::no_room, Mode::null, false, {}});
  auto [found, added] = locks_.try_emplace(owner, owner, resource);
  if (!added) {
    resources_.release_if_unused(resource);
    return node_.fault(request.owner, "requests a lock that it has");
  }
  by_owner_[request.owner].push_back(found->second);
  resources_.mark_used(resource);
  LockQueue::Events events;
  resource.queue->request(found->second.lock, request.mode, request.flags, node_.clock.recent(), events);
  tell_owners(resource, events);
}

void MasteredLocks::handle(Member from, const Convert& convert) {
  Queued* queued = find({from, convert.lock});
  if (queued == nullptr || queued->lock.state != QueuedLock::State::granted)
    return node_.fault(from, "converts a lock that is not granted");
  LockQueue& queue = *queued->resource->queue;
  if (convert.value_written) queue.write_value(convert.value);
  LockQueue::Events events;
  queue.convert(queued->lock, convert.mode, convert.flags, node_.clock.recent(), events);
  tell_owners(*queued->resource, events);
}

void MasteredLocks::handle(Member from, const Unlock& unlock) {
  Queued* queued = find({from, unlock.lock});
  // The operation completed in an earlier view, and the reply was lost.
  if (queued == nullptr) return node_.post(from, Reply{unlock.lock, ReplyCode::unlocked, Mode::null, false, {}});
  Resource& resource = *queued->resource;
  if (unlock.value_written) resource.queue->write_value(unlock.value);
  LockQueue::Events events;
  resource.queue->unlock(queued->lock, node_.clock.recent(), events);
  tell_owners(resource, events);
}

void MasteredLocks::handle(Member from, const Cancel& cancel) {
  // If the lock is missing or not waiting, it has had its reply.
  Queued* queued = find({from, cancel.lock});
  if (queued == nullptr) return;
  LockQueue::Events events;
  queued->resource->queue->cancel(queued->lock, node_.clock.recent(), events);
  tell_owners(*queued->resource, events);
}

/// Sends the queue's grants and callbacks, and drops the locks that have left the queue.
void MasteredLocks::tell_owners(Resource& resource, const LockQueue::Events& events) {
  for (const QueueEvent& event : events) {
    if (event.kind == QueueEvent::Kind::blocking) {
      node_.post(event.owner.node, Blocking{event.owner.lock, event.mode});
      continue;
    }
    auto found = locks_.find(event.owner);
    CHECK_INVARIANT(found != locks_.end());
    const QueuedLock& lock = found->second.lock;
    const bool names_holders = event.code == ReplyCode::would_block && !lock.is_linked() && !lock.flags.value;
    node_.post(event.owner.node,
               Reply{event.owner.lock, event.code, event.mode, false,
                     names_holders ? holders_against(*resource.queue, lock.requested) : resource.queue->value()});
    if (!found->second.lock.is_linked()) locks_.erase(found);
  }
  note_contention(resource);
  resources_.release_if_unused(resource);
}

void MasteredLocks::note_contention(Resource& resource) {
  const LockLists& locks = resource.queue->locks();
  WorkHook<InContended>& entry = resource;
  const auto was_told = [](const QueuedLock& lock) { return lock.told != Mode::null; };
  if (!locks.converting().empty() || !locks.waiting().empty()) {
    if (!entry.is_linked()) contended_.push_back(resource);
  } else if (entry.is_linked() && std::ranges::none_of(locks.granted(), was_told)) {
    entry.unlink();
  }
}

void MasteredLocks::stop() {
  for (auto& [owner, locks] : by_owner_)
    if (!node_.view.contains(owner)) of_dead_.splice(of_dead_.end(), locks);
  std::erase_if(by_owner_, [](const auto& entry) { return entry.second.empty(); });
}

/// The owners repeat their requests, and the holders are then called back again.
bool MasteredLocks::drop_waiters() {
  if (contended_.empty()) return false;
  Resource& resource = contended_.front();
  contended_.pop_front();
  drop_waiting(*resource.queue);
  LockQueue::Events events;
  resource.queue->resume(node_.clock.recent(), events);
  CHECK_INVARIANT(events.empty());
  resources_.release_if_unused(resource);
  return true;
}

bool MasteredLocks::drop_first(Locks& locks) {
  if (locks.empty()) return false;
  Resource& resource = *locks.front().resource;
  if (const QueuedLock& lock = locks.front().lock; !node_.view.contains(lock.owner.node)) {
    if (value_transfer(lock.granted, std::nullopt) == ValueTransfer::write) resource.queue->invalidate_value();
    // Its journal may have been replayed before this node entered the view.
    const NodeId node = lock.owner.node.node;
    if (writes(lock.granted) && node_.deaths.unrecovered(node)) resources_.block_for(resource, node);
  }
  drop_granted(locks.front());
  return true;
}

/// Silently drops waiting requests, and reverts conversions to their granted mode.
void MasteredLocks::drop_waiting(LockQueue& queue) {
  queue.drop_waiting([this](QueuedLock& gone) { locks_.erase(gone.owner); });
}

void MasteredLocks::drop_granted(Queued& queued) {
  Resource& resource = *queued.resource;
  const LockOwner owner = queued.lock.owner;
  resource.queue->remove(queued.lock);
  locks_.erase(owner);
  resources_.release_if_unused(resource);
}

void MasteredLocks::abandon(Family& family) {
  for (Resource& resource : family.resources)
    abandon(resource);
}

void MasteredLocks::abandon(Resource& resource) {
  if (!resource.queue) return;
  LockQueue& queue = *resource.queue;
  drop_waiting(queue);
  while (!queue.locks().granted().empty())
    drop_granted(*find(queue.locks().granted().front().owner));
  resource.WorkHook<InContended>::unlink();
  resource.WorkHook<InBlocked>::unlink();
  resource.queue.reset();
  resources_.release_if_unused(resource);
}

void MasteredLocks::handle(Member from, const Report& report) {
  // Requests may wait from then on, and a report must not find one.
  if (node_.running()) return node_.fault(from, "reports a lock after the recovery");
  Resource* resource = resources_.find(report.name);
  const LockOwner owner{from, report.lock};
  if (report.leaving) {
    // A master that has processed the unlock has this value or a later one. A new master relies only on the holders'
    // reports.
    Queued* queued = find(owner);
    if (queued == nullptr) return;
    queued->resource->queue->write_value(report.value);
    return drop_granted(*queued);
  }
  const Family* family = resources_.find_family(node_.family_of(report.name));
  if (family == nullptr || family->master != node_.self)
    return node_.fault(from, "reports a lock to a node that is not the master");
  // If the family's previous master died, this may be the first that this node learns of the resource.
  if (resource == nullptr) resource = &resources_.use(report.name);
  auto [found, added] = locks_.try_emplace(owner, owner, *resource);
  if (!added && found->second.resource != resource) return node_.fault(from, "reports a lock under another name");
  found->second.unlink();
  by_owner_[from].push_back(found->second);
  resources_.mark_used(*resource);
  LockQueue& queue = *resource->queue;
  if (!queue.admits_report(found->second.lock, report.mode))
    node_.fault(from, "reports a lock that excludes another's");
  queue.restore(found->second.lock, report.mode, node_.clock.recent());
  queue.write_value(report.value);
  resource->value_certain |= report.mode > Mode::concurrent_read;
}

void MasteredLocks::adopt(Resource& resource) {
  LockQueue& queue = *resource.queue;
  if (queue.locks().empty() && queue.value().sequence == 0) return;
  if (queue.locks().excludes_writers()) queue.unblock();
  if (!resource.value_certain) queue.invalidate_value();
}

void MasteredLocks::unblocked(Resource& resource) {
  LockQueue::Events events;
  resource.queue->resume(node_.clock.recent(), events);
  tell_owners(resource, events);
}

}  // namespace corral::dlm
