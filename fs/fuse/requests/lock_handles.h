/// Records through which open file each locked byte range was last set, so that a RELEASE unlocks only what is its own.
///
/// The owner of an flock or OFD lock is a hash of the address of its struct file (fuse_lock_owner_id()). The kernel
/// frees that structure at the last close, but sends RELEASE only after the file's readahead and write-back
/// (fuse_file_put()). The next open file may so have the same owner and a lock of its own before that RELEASE arrives.
/// A handle is never reused. This class does no I/O.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <tuple>
#include <vector>

#include "fs/core/locks/file_locks.h"
#include "fs/fuse/state/ledger.h"

namespace corral {

/// One owner of one kind of lock on one file.
struct LockOwner {
  BlockNo inode;
  FileLockKind kind = FileLockKind::record;
  std::uint64_t id = 0;

  auto operator<=>(const LockOwner&) const = default;
  /// What unlocks all of the owner's ranges.
  FileLock unlock_of_all() const { return {.kind = kind, .mode = FileLockMode::unlocked, .owner = id}; }
};

class LockHandles {
 public:
  /// The handle of an flock that release 0.4.0 has granted before an upgrade.
  static constexpr std::uint64_t kUnknown = 0;

  explicit LockHandles(Ledger& ledger);
  ~LockHandles();
  LockHandles(const LockHandles&) = delete;
  LockHandles& operator=(const LockHandles&) = delete;

  /// The range has been locked through this handle, or unlocked through any.
  void set(BlockNo inode, std::uint64_t handle, const FileLock& lock);
  bool has_locks(const LockOwner& owner) const { return owners_.contains(owner); }
  /// A superset of the owners that have a range of this handle.
  std::vector<LockOwner> owners_through(BlockNo inode, std::uint64_t handle) const;
  /// Forgets the owner's ranges of this handle, and returns what unlocks them.
  std::vector<FileLock> take(const LockOwner& owner, std::uint64_t handle);

  /// Each file and handle, with the owners that have locked through it.
  using Uses = std::set<std::tuple<BlockNo, std::uint64_t, FileLockKind, std::uint64_t>>;
  const Uses& uses() const { return uses_; }

 private:
  struct Ranges;
  void drop_use(const LockOwner& owner, std::uint64_t handle);
  void drop_if_unlocked(const LockOwner& owner);

  Ledger& ledger_;
  std::map<LockOwner, std::unique_ptr<Ranges>> owners_;
  Uses uses_;
};

}  // namespace corral
