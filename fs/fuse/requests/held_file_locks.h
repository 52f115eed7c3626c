/// Records the fcntl and flock locks that local processes hold through a mount. The record outlives the incarnation
/// that granted the locks. The locks are then void and other nodes may hold them, but a process that has not closed its
/// file still acts as if it held its lock. This class does no I/O.
#pragma once

#include <map>
#include <vector>

#include "base/strong.h"
#include "dlm/range_table.h"
#include "fs/core/locks/file_locks.h"
#include "fs/fuse/state/ledger.h"

namespace corral {

/// Notified when a file gets its first lock, before the process gets the reply, and when its last lock is released.
class LockedFilesWatcher {
 public:
  virtual ~LockedFilesWatcher() = default;
  virtual void locked(BlockNo inode) = 0;
  virtual void unlocked(BlockNo inode) = 0;
};

class HeldFileLocks {
 public:
  explicit HeldFileLocks(Ledger& ledger) : ledger_(ledger) {}
  /// `watcher` may be null. A new one is called for the files that are locked already.
  void set_watcher(LockedFilesWatcher* watcher);
  /// Records that the owner now holds the byte range in this mode.
  void set(BlockNo inode, const FileLock& lock);
  bool empty() const { return files_.empty(); }
  bool any_on(BlockNo inode) const { return files_.contains(inode); }
  std::vector<BlockNo> files() const;
  std::vector<FileLock> on(BlockNo inode) const;
  /// A change counter, which lets the caller detect concurrent changes.
  std::uint64_t changes() const { return changes_; }

 private:
  Ledger& ledger_;
  std::map<BlockNo, dlm::RangeTable> files_;
  std::uint64_t changes_ = 0;
  LockedFilesWatcher* watcher_ = nullptr;
};

}  // namespace corral
