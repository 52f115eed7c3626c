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
  auto [found, added] = locks_.try_emplace(owner, Queued{QueuedLock(owner), &resource});
  if (!added) {
    resources_.release_if_unused(resource);
    return node_.fault(request.owner, "requests a lock that it has");
  }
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
  resources_.release_if_unused(resource);
}

/// For a resource mastered here: write locks of dead nodes block it, and live owners will report their locks again.
void MasteredLocks::stop(Resource& resource) {
  if (resource.family->lost) resources_.suspect_the_dead(resource);
  LockQueue& queue = *resource.queue;
  drop_waiting(queue);
  std::vector<LockOwner> dead;
  for (const QueuedLock& lock : queue.locks().granted()) {
    find(lock.owner)->lock.confirmed = lock.owner.node == node_.self;
    if (node_.view.contains(lock.owner.node)) continue;
    dead.push_back(lock.owner);
    if (value_transfer(lock.granted, std::nullopt) == ValueTransfer::write) queue.invalidate_value();
    // Its journal may have been replayed before this node entered the view.
    const NodeId node = lock.owner.node.node;
    if (writes(lock.granted) && node_.deaths.unrecovered(node)) queue.block_for(node);
  }
  for (const LockOwner& owner : dead)
    drop_granted(queue, owner);
}

/// Silently drops waiting requests, and reverts conversions to their granted mode.
void MasteredLocks::drop_waiting(LockQueue& queue) {
  queue.drop_waiting([this](QueuedLock& gone) { locks_.erase(gone.owner); });
}

void MasteredLocks::drop_granted(LockQueue& queue, const LockOwner& owner) {
  queue.remove(find(owner)->lock);
  locks_.erase(owner);
}

void MasteredLocks::abandon(Family& family) {
  for (Resource& resource : family.resources)
    abandon(resource);
}

void MasteredLocks::abandon(Resource& resource) {
  if (!resource.queue) return;
  LockQueue& queue = *resource.queue;
  drop_waiting(queue);
  while (!queue.locks().granted().empty()) {
    const LockOwner owner = queue.locks().granted().front().owner;
    drop_granted(queue, owner);
  }
  resource.queue.reset();
}

void MasteredLocks::handle(Member from, const Report& report) {
  Resource* resource = resources_.find(report.name);
  const LockOwner owner{from, report.lock};
  if (report.leaving) {
    // A master that has processed the unlock has this value or a later one. A new master relies only on the holders'
    // reports.
    if (const Queued* queued = find(owner)) queued->resource->queue->write_value(report.value);
    return;
  }
  const Family* family = resources_.find_family(node_.family_of(report.name));
  if (family == nullptr || family->master != node_.self)
    return node_.fault(from, "reports a lock to a node that is not the master");
  // If the family's previous master died, this may be the first that this node learns of the resource.
  if (resource == nullptr) resource = &resources_.use(report.name);
  auto [found, added] = locks_.try_emplace(owner, Queued{QueuedLock(owner), resource});
  if (!added && found->second.resource != resource) return node_.fault(from, "reports a lock under another name");
  resources_.mark_used(*resource);
  LockQueue& queue = *resource->queue;
  if (!queue.admits_report(found->second.lock, report.mode))
    node_.fault(from, "reports a lock that excludes another's");
  queue.restore(found->second.lock, report.mode, node_.clock.recent());
  queue.write_value(report.value);
  resource->value_certain |= report.mode > Mode::concurrent_read;
}

void MasteredLocks::resume(Resource& resource) {
  LockQueue& queue = *resource.queue;
  drop_unclaimed(queue);
  const bool heard_of = !queue.locks().empty() || queue.value().sequence != 0;
  const bool lost = resource.family->lost && heard_of;
  if (lost && queue.locks().excludes_writers()) queue.unblock();
  if (lost && !resource.value_certain) queue.invalidate_value();
  LockQueue::Events events;
  queue.resume(node_.clock.recent(), events);
  CHECK_INVARIANT(events.empty());
}

void MasteredLocks::drop_unclaimed(LockQueue& queue) {
  std::vector<LockOwner> unclaimed;
  for (const QueuedLock& lock : queue.locks().granted()) {
    if (!lock.confirmed) unclaimed.push_back(lock.owner);
  }
  for (const LockOwner& owner : unclaimed)
    drop_granted(queue, owner);
}

bool MasteredLocks::unblock_recovered(Resource& resource) {
  LockQueue& queue = *resource.queue;
  const std::set<NodeId> blocked_by = queue.blocked_by();
  bool changed = false;
  for (NodeId node : blocked_by) {
    if (node_.deaths.unrecovered(node)) continue;
    queue.unblock(node);
    changed = true;
  }
  if (!changed || !node_.running()) return false;
  LockQueue::Events events;
  queue.resume(node_.clock.recent(), events);
  tell_owners(resource, events);
  return queue.blocked_by().empty();
}

}  // namespace corral::dlm
