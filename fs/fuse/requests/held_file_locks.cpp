#include "fs/fuse/requests/held_file_locks.h"

namespace corral {

void HeldFileLocks::set_watcher(LockedFilesWatcher* watcher) {
  if (std::exchange(watcher_, watcher) == watcher || watcher == nullptr) return;
  for (const auto& [inode, table] : files_)
    watcher->locked(inode);
}

void HeldFileLocks::set(BlockNo inode, const FileLock& lock) {
  const auto kind = lock.kind == FileLockKind::flock ? dlm::RangeOwnerKind::flock : dlm::RangeOwnerKind::record;
  const auto mode = lock.mode == FileLockMode::unlocked ? dlm::RangeMode::unlocked
                    : lock.mode == FileLockMode::read   ? dlm::RangeMode::read
                                                        : dlm::RangeMode::write;
  ++changes_;
  dlm::RangeTable& table = files_[inode];
  const bool was_locked = !table.empty();
  table.set({{Member{}, kind, lock.owner}, lock.process, mode, {lock.first, lock.last}});
  if (ledger_.is_kept())
    ledger_.note_locks(inode, lock, table.size() <= Ledger::kMostRanges ? std::optional(on(inode)) : std::nullopt);
  if (watcher_ != nullptr && !was_locked && !table.empty()) watcher_->locked(inode);
  if (watcher_ != nullptr && was_locked && table.empty()) watcher_->unlocked(inode);
  if (table.empty()) files_.erase(inode);
}

std::vector<BlockNo> HeldFileLocks::files() const {
  std::vector<BlockNo> inodes;
  inodes.reserve(files_.size());
  for (const auto& [inode, table] : files_)
    inodes.push_back(inode);
  return inodes;
}

std::vector<FileLock> HeldFileLocks::on(BlockNo inode) const {
  std::vector<FileLock> locks;
  if (!any_on(inode)) return locks;
  for (const dlm::HeldRange& held : files_.at(inode).held()) {
    locks.push_back({.kind = held.owner.kind == dlm::RangeOwnerKind::flock ? FileLockKind::flock : FileLockKind::record,
                     .mode = held.mode == dlm::RangeMode::read ? FileLockMode::read : FileLockMode::write,
                     .first = held.range.first,
                     .last = held.range.last,
                     .owner = held.owner.id,
                     .process = held.process});
  }
  return locks;
}

}  // namespace corral
