/// Serves file lock requests from FileLocks: SETLK, SETLKW, GETLK, and the effects of FLUSH, RELEASE and INTERRUPT.
///
/// The kernel does not track these locks and checks only the descriptor's access mode. These requests end a lock or a
/// wait:
///
///   FLUSH      is sent at every close(2), with the process as the owner. It releases the process's record locks on the
///              file, whichever descriptor they were taken through. Process exit closes all descriptors.
///   RELEASE    is sent when an open file has no descriptor left. It releases the flock (FUSE_RELEASE_FLOCK_UNLOCK) and
///              the open file description locks taken through that file (fh). The kernel does not mark OFD locks. They
///              are the locks that no FLUSH has released, because a process's own FLUSH releases its record locks.
///   INTERRUPT  is sent when a process that waits for a lock receives a signal.
///
/// All except INTERRUPT still matter after the node has lost its incarnation and its locks. Until a process has closed
/// its file, it may act as if it held its lock.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <tuple>
#include <vector>

#include "fs/core/locks/file_locks.h"
#include "fs/fuse/kernel/channel.h"
#include "fs/fuse/requests/held_file_locks.h"

namespace corral {

/// Records which owner has taken record locks through which open file. Entries may be stale, which is safe because
/// unlocking an unlocked range has no effect.
class RecordLockOwners {
 public:
  using Entries = std::set<std::tuple<BlockNo, std::uint64_t, std::uint64_t>>;  ///< inode, handle, owner

  explicit RecordLockOwners(Ledger& ledger) : ledger_(ledger) {}
  void add(BlockNo inode, std::uint64_t handle, std::uint64_t owner);
  /// Removes the owner's entries for the file. Returns false if there were none.
  bool remove(BlockNo inode, std::uint64_t owner);
  /// Removes the open file's entries, and returns the owners of locks taken through it.
  std::vector<std::uint64_t> remove_handle(BlockNo inode, std::uint64_t handle);
  void keep_only(const HeldFileLocks& held);
  const Entries& all() const { return known_; }
  bool empty() const { return known_.empty(); }

 private:
  Entries::iterator erase(Entries::iterator entry);

  Ledger& ledger_;
  Entries known_;
  Entries by_owner_;  ///< the same entries as inode, owner, handle
};

class LockRequests {
 public:
  explicit LockRequests(Ledger& ledger) : owners_(ledger), held_(ledger) {}
  LockRequests(const LockRequests&) = delete;
  LockRequests& operator=(const LockRequests&) = delete;

  /// `locks` grants all locks from now on, and must outlive the requests to it. Locks granted earlier are void unless
  /// they are reacquired.
  void set_locks(FileLocks& locks, LockedFilesWatcher* watcher = nullptr) {
    locks_ = &locks;
    held_.set_watcher(watcher);
    owners_.keep_only(held_);
  }
  /// Reacquires all locks held on the file in the lost incarnation. Fails with EAGAIN on a conflict with another node.
  Task<Result<>> take_anew(BlockNo inode);
  /// Whether this server handles file locks. If not, the kernel handles them locally.
  bool served() const { return locks_ != nullptr; }

  /// Awaited after a lock is granted and before the reply.
  std::function<Task<void>(BlockNo inode)> on_granted;
  /// Called when a lock is granted, or is refused because of a conflict.
  std::function<void(BlockNo inode, const FileLock& wanted, std::uint32_t thread, bool is_refused)> on_attempt;

  /// SETLK, and with `wait` SETLKW.
  Task<void> set(Request request, BlockNo inode, bool wait);
  /// GETLK. The kernel interprets the PID as local, so another node's lock is reported with PID 0.
  Task<void> test(Request request, BlockNo inode);
  /// FLUSH.
  Task<void> closed(BlockNo inode, std::uint64_t owner);
  /// RELEASE.
  Task<void> released(BlockNo inode, fuse_release_in how);
  /// Handles an INTERRUPT for the request with this ID, if that request is waiting for a lock.
  void interrupt(std::uint64_t unique);
  /// Records the locks that a process releases with a request for a lost incarnation.
  void note_letting_go(const Request& request, BlockNo inode);
  /// The locks that processes hold, or still believe that they hold.
  const HeldFileLocks& held() const { return held_; }
  void set_watcher(LockedFilesWatcher* watcher) { held_.set_watcher(watcher); }
  /// Ends the waits for locks, and passes their requests to on_suspended without a reply.
  void suspend_waits();
  std::function<void(Message request)> on_suspended;
  void save(SavedFront& saved) const;
  void restore(const SavedFront& saved);
  /// Called when the FUSE connection ends. Requests that wait for a lock get EIO.
  void end();

 private:
  class Waiting;
  Task<Result<>> lock(const Request& request, BlockNo inode, bool wait, FileLock wanted);
  Task<Result<>> unlock(const Request& request, BlockNo inode, FileLock which);
  Task<void> unlock_all(BlockNo inode, FileLockKind kind, std::uint64_t owner);
  std::vector<std::uint64_t> forget_released(BlockNo inode, const fuse_release_in& how);

  FileLocks* locks_ = nullptr;
  bool ended_ = false;
  std::set<std::uint64_t> suspended_;  ///< the waits that suspend_waits() has interrupted, by request ID
  RecordLockOwners owners_;
  HeldFileLocks held_;
  std::map<std::uint64_t, LockWaiter*> waiting_;  ///< by request ID
};

}  // namespace corral
