/// Maps FUSE node IDs to inodes and locks them. It keeps the kernel's lookup counts, without which another node could
/// free an inode that is in use here.
#pragma once

#include <cstdint>
#include <optional>

#include "base/async/task.h"
#include "base/result.h"
#include "fs/core/inode.h"
#include "fs/core/operations/types.h"

namespace corral {

class Filesystem;

class KernelInodes {
 public:
  explicit KernelInodes(Filesystem& filesystem) : fs_(filesystem) {}

  /// An operation calls this before its first wait, for each inode that it is given by number. Fails with ESTALE for an
  /// unknown node ID.
  Result<InodeHold> hold(BlockNo inode);
  /// Fails with ESTALE for an inode of an earlier incarnation that no longer exists.
  Task<Result<InodeRef>> verify(const InodeHold& inode);
  /// Like verify(), and locks the inode. An exclusive lock also completes an interrupted truncate.
  Task<Result<LockedInode>> lock(const InodeHold& inode, GlockMode mode);
  /// Locks an inode that an entry of a locked directory names, or that the caller has verified and holds.
  Task<Result<LockedInode>> lock(InodeRef inode, GlockMode mode);
  /// Locks the inode for a change. Fails with EROFS, or with EIO after a withdraw.
  Task<Result<LockedInode>> lock_to_change(const InodeHold& inode);
  /// Locks a directory to change an entry. Fails with EPERM if its flags forbid that, and with ENOENT if it was
  /// removed.
  Task<Result<LockedInode>> lock_to_change_names(const InodeHold& directory, bool removes);
  /// The same for a caller that has the directory's glock.
  Task<Result<LockedInode>> read_to_change_names(InodeRef directory, GlockHolder holder, bool removes);
  /// Locks an inode shared, from a reference that does not pin it. Fails with ESTALE if it was freed or its block was
  /// reused.
  Task<Result<LockedInode>> lock_if_there(BlockNo inode, std::optional<std::uint64_t> formal_number);

  /// Builds the reply of a lookup-like operation, and increments the lookup count.
  Task<Result<Entry>> enter(const LockedInode& inode);
  /// The same for an inode that no other node can have freed.
  Entry entered(const LockedInode& inode);
  void forget(BlockNo inode, std::uint64_t count);

 private:
  bool is_permanent(BlockNo inode) const;
  Task<Result<InodeRef>> find_again(InodeRef known);

  Filesystem& fs_;
};

}  // namespace corral
