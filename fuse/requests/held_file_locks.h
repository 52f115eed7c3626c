/// The locks of fcntl and flock that processes of this host have through a mount, as they were granted and as processes
/// gave them up. It outlasts the node's life in the cluster that granted them: then they are void, and others may have
/// them, but a process that has not let go of its file goes on as if it had its lock. Pure.
#pragma once

#include <map>
#include <vector>

#include "base/strong.h"
#include "dlm/range_table.h"
#include "fs/locks/file_locks.h"

namespace corral {

/// Told when a file gets its first lock, before the process hears of it, and when it loses its last.
class LockedFilesWatcher {
 public:
  virtual ~LockedFilesWatcher() = default;
  virtual void locked(BlockNo inode) = 0;
  virtual void unlocked(BlockNo inode) = 0;
};

class HeldFileLocks {
 public:
  /// Null for none.
  void set_watcher(LockedFilesWatcher* watcher) { watcher_ = watcher; }
  /// The owner has this mode on these bytes from now on.
  void set(BlockNo inode, const FileLock& lock);
  /// The owner has nothing of that kind on the file any more.
  void give_up(BlockNo inode, FileLockKind kind, std::uint64_t owner);
  bool empty() const { return files_.empty(); }
  bool any_on(BlockNo inode) const { return files_.contains(inode); }
  std::vector<BlockNo> files() const;
  std::vector<FileLock> on(BlockNo inode) const;
  /// Counted, so that the caller notices them.
  std::uint64_t changes() const { return changes_; }

 private:
  std::map<BlockNo, dlm::RangeTable> files_;
  std::uint64_t changes_ = 0;
  LockedFilesWatcher* watcher_ = nullptr;
};

}  // namespace corral
