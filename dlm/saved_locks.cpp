// Saves and restores the lock manager's state. These are members of the classes whose state they move.
#include "dlm/saved_locks.h"

#include <charconv>

#include "dlm/posix_locks.h"

namespace corral::dlm {

/// A lock with an operation in flight is saved as it would be reported (OwnLocks::surely_held()).
SavedLocks Engine::save() const {
  SavedLocks saved{.view = node_.view.number, .next_lock = own_.next_lock(), .locks = {}, .ranges = ranges_.save()};
  for (const Resource& resource : resources_.in_order()) {
    const auto add = [&](LockOwner owner, Mode mode, const LockValue& value) {
      saved.locks.push_back({.lockspace = resource.name.lockspace(),
                             .name = std::string(resource.name.bytes()),
                             .owner = owner,
                             .mode = mode,
                             .master = *resource.family->master,
                             .value = value});
    };
    if (resource.queue) {
      for (const LockLists::List* list : {&resource.queue->locks().granted(), &resource.queue->locks().converting()})
        for (const QueuedLock& lock : *list)
          add(lock.owner, lock.granted, resource.queue->value());
      continue;
    }
    for (const OwnLock& lock : resource.owned) {
      if (!lock.granted || lock.leaving()) continue;
      const bool converts = lock.pending.operation == OwnLock::Operation::convert && lock.pending.ever_sent;
      add({node_.self, lock.id}, converts ? meet(*lock.granted, lock.pending.mode) : *lock.granted, lock.value);
    }
  }
  return saved;
}

void Engine::restore(const SavedLocks& saved) {
  CHECK_INVARIANT(node_.step == Step::no_view);
  node_.view.number = saved.view;
  own_.set_next_lock(saved.next_lock);
  for (const SavedLocks::Granted& lock : saved.locks) {
    Resource& resource = resources_.use(ResourceName(lock.lockspace, lock.name));
    Family& family = *resource.family;
    if (lock.master == node_.self && family.master != node_.self) resources_.become_master(family, true);
    family.master = lock.master;
    if (lock.owner.node == node_.self) own_.restore(resource, lock);
    if (!resource.queue) continue;
    mastered_.handle(lock.owner.node, Report{lock.owner.lock, lock.mode, false, lock.value, resource.name});
    if (!lock.value.valid) resource.queue->invalidate_value();
  }
  ranges_.restore(saved.ranges);
}

void OwnLocks::restore(Resource& resource, const SavedLocks::Granted& saved) {
  OwnLock& lock = locks_[saved.owner.lock];
  lock.id = saved.owner.lock;
  lock.resource = &resource;
  lock.granted = saved.mode;
  lock.value = saved.value;
  resource.owned.push_back(lock);
}

std::vector<SavedLocks::Ranges> RangeLocks::save() const {
  CHECK_INVARIANT(is_idle());
  std::vector<SavedLocks::Ranges> saved;
  saved.reserve(own_.size());
  for (const auto& [name, file] : own_)
    saved.push_back({name.lockspace(), std::string(name.bytes()), file.held.held()});
  return saved;
}

void RangeLocks::restore(const std::vector<SavedLocks::Ranges>& saved) {
  for (const SavedLocks::Ranges& ranges : saved)
    for (const HeldRange& held : ranges.held)
      change_own(own_[ResourceName(ranges.lockspace, ranges.name)].held, held, false);
}

void LockManager::restore(const SavedLocks& saved) {
  engine_.restore(saved);
  for (const SavedLocks::Granted& lock : saved.locks)
    if (lock.owner.node == self())
      inherited_.emplace(ResourceName(lock.lockspace, lock.name), Inherited{lock.owner.lock, lock.mode, lock.value});
}

void LockManager::release_inherited(LockspaceId lockspace) {
  std::erase_if(inherited_, [&](const auto& entry) {
    if (entry.first.lockspace() != lockspace) return false;
    // This fails only if the node's locks are void.
    [[maybe_unused]] const Result<> released = engine_.unlock(entry.second.id, {}, {});
    return true;
  });
  act();
}

bool Lock::adopt() {
  CHECK_INVARIANT(!id_);
  const auto [first, last] = manager_.inherited_.equal_range(name_);
  // A second lock of one name is a probe, or a request that was about to be given up.
  const auto oldest = std::min_element(first, last, [](auto& a, auto& b) { return a.second.id < b.second.id; });
  if (oldest == last) return false;
  id_ = oldest->second.id;
  granted_ = oldest->second.mode;
  value_ = oldest->second.value;
  manager_.inherited_.erase(oldest);
  manager_.locks_.emplace(id_, this);
  return true;
}

void PosixLocks::adopt(const SavedLocks& saved) {
  for (const SavedLocks::Ranges& ranges : saved.ranges) {
    if (ranges.lockspace != lockspace_) continue;
    std::uint64_t inode = 0;
    std::from_chars(ranges.name.data(), ranges.name.data() + ranges.name.size(), inode, 16);
    const bool pinned = (pins_[inode] = std::make_unique<Pin>(manager_, name_of(inode)))->lock.adopt();
    CHECK_INVARIANT(pinned);
  }
  manager_.release_inherited(lockspace_);
}

}  // namespace corral::dlm
