#include "fs/fuse/requests/lock_handles.h"

#include <boost/icl/interval_map.hpp>

namespace corral {

struct LockHandles::Ranges {
  /// The default trait would drop the ranges of handle 0.
  using Map = boost::icl::interval_map<std::uint64_t, std::uint64_t, boost::icl::partial_enricher>;
  Map handle_of;
  std::set<std::uint64_t> handles;  ///< a superset of those in the map
};

LockHandles::LockHandles(Ledger& ledger) : ledger_(ledger) {}

LockHandles::~LockHandles() = default;

void LockHandles::set(BlockNo inode, std::uint64_t handle, const FileLock& lock) {
  const LockOwner owner{.inode = inode, .kind = lock.kind, .id = lock.owner};
  const auto range = Ranges::Map::interval_type::right_open(lock.first, lock.last + 1);
  if (lock.mode == FileLockMode::unlocked) {
    if (!has_locks(owner)) return;
    owners_.at(owner)->handle_of.erase(range);
    drop_if_unlocked(owner);
    return;
  }
  std::unique_ptr<Ranges>& ranges = owners_[owner];
  if (!ranges) ranges = std::make_unique<Ranges>();
  ranges->handle_of.set({range, handle});
  if (!ranges->handles.insert(handle).second) return;
  uses_.emplace(inode, handle, owner.kind, owner.id);
  ledger_.note_lock_owner(inode, handle, owner.id, true);
}

std::vector<LockOwner> LockHandles::owners_through(BlockNo inode, std::uint64_t handle) const {
  std::vector<LockOwner> owners;
  for (auto use = uses_.lower_bound({inode, handle, FileLockKind{}, 0}); use != uses_.end(); ++use) {
    const auto& [its_inode, its_handle, kind, id] = *use;
    if (its_inode != inode || its_handle != handle) break;
    owners.push_back({.inode = inode, .kind = kind, .id = id});
  }
  return owners;
}

std::vector<FileLock> LockHandles::take(const LockOwner& owner, std::uint64_t handle) {
  const auto found = owners_.find(owner);
  if (found == owners_.end() || found->second->handles.erase(handle) == 0) return {};
  drop_use(owner, handle);
  std::vector<FileLock> unlocks;
  Ranges::Map& handle_of = found->second->handle_of;
  for (auto next = handle_of.begin(); next != handle_of.end();) {
    const auto range = next++;
    if (range->second != handle) continue;
    FileLock& unlock = unlocks.emplace_back(owner.unlock_of_all());
    unlock.first = boost::icl::first(range->first);
    unlock.last = boost::icl::last(range->first);
    handle_of.erase(range);
  }
  if (handle_of.empty()) unlocks = {owner.unlock_of_all()};
  drop_if_unlocked(owner);
  return unlocks;
}

void LockHandles::drop_use(const LockOwner& owner, std::uint64_t handle) {
  uses_.erase({owner.inode, handle, owner.kind, owner.id});
  ledger_.note_lock_owner(owner.inode, handle, owner.id, false);
}

void LockHandles::drop_if_unlocked(const LockOwner& owner) {
  const auto found = owners_.find(owner);
  if (!found->second->handle_of.empty()) return;
  for (const std::uint64_t handle : found->second->handles)
    drop_use(owner, handle);
  owners_.erase(found);
}

}  // namespace corral
