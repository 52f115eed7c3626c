/// The kernel's requests for locks on files, served from FileLocks: SETLK, SETLKW, GETLK, and what FLUSH, RELEASE and
/// INTERRUPT mean for them.
///
/// The kernel keeps no record of such locks and checks nothing but the descriptor's access mode. It says when locks
/// end:
///
///   FLUSH      at every close(2) of every descriptor, with the process as the owner: its record locks on the file go,
///              whichever descriptor they were taken through. A process's end closes all.
///   RELEASE    when an open file has no descriptor left. Its flock goes (FUSE_RELEASE_FLOCK_UNLOCK), and so do the
///              open file description locks that were taken through it (fh). The kernel does not say which locks are of
///              that kind: they are those that no FLUSH has ended, for a process' record locks end with a FLUSH of its
///              own.
///   INTERRUPT  a process that waits for a lock has got a signal.
///
/// All but INTERRUPT go on to matter when the node has lost its life in the cluster, and the locks with it: until a
/// process has let go of its file it may act as if it had its lock.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <tuple>
#include <vector>

#include "fs/locks/file_locks.h"
#include "fuse/kernel/channel.h"
#include "fuse/requests/held_file_locks.h"

namespace corral {

/// Which owner has taken record locks through which open file. It may list more than there are now: unlocking what is
/// not locked does no harm.
class RecordLockOwners {
 public:
  void add(BlockNo inode, std::uint64_t handle, std::uint64_t owner) { known_.emplace(inode, handle, owner); }
  /// Forgets the owner's locks on the file; false if there were none.
  bool remove(BlockNo inode, std::uint64_t owner);
  /// Forgets the open file, and tells the owners of locks taken through it.
  std::vector<std::uint64_t> remove_handle(BlockNo inode, std::uint64_t handle);
  void keep_only(const HeldFileLocks& held) {
    std::erase_if(known_, [&held](const auto& one) { return !held.any_on(std::get<0>(one)); });
  }
  bool empty() const { return known_.empty(); }

 private:
  std::set<std::tuple<BlockNo, std::uint64_t, std::uint64_t>> known_;
};

class LockRequests {
 public:
  LockRequests() = default;
  LockRequests(const LockRequests&) = delete;
  LockRequests& operator=(const LockRequests&) = delete;

  /// `locks` grants from now on, and outlives the requests to it. What an earlier one has granted is void, unless
  /// it is taken anew.
  void set_locks(FileLocks& locks, LockedFilesWatcher* watcher = nullptr) {
    locks_ = &locks;
    held_.set_watcher(watcher);
    owners_.keep_only(held_);
  }
  /// Asks for all that processes had on the file in the lost life. EAGAIN where another node is in the way.
  Task<Result<>> take_anew(BlockNo inode);
  /// Are there any? If not, locks are the kernel's affair, and nothing else here is called.
  bool served() const { return locks_ != nullptr; }

  /// Awaited when a process has got a lock, before it is told.
  std::function<Task<void>(BlockNo inode)> on_granted;

  /// SETLK, and with `wait` SETLKW.
  Task<void> set(Request request, BlockNo inode, bool wait);
  /// GETLK. The kernel takes a process number for one of this machine: of another node's lock it is told 0.
  Task<void> test(Request request, BlockNo inode);
  /// FLUSH.
  Task<void> closed(BlockNo inode, std::uint64_t owner);
  /// RELEASE.
  Task<void> released(BlockNo inode, fuse_release_in how);
  /// INTERRUPT of the request with this number, if it is one that waits for a lock.
  void interrupt(std::uint64_t unique);
  /// A request of the kernel's of a life that was lost: notes what a process lets go of by it.
  void note_letting_go(const Request& request, BlockNo inode);
  /// What processes have, or still take themselves to have.
  const HeldFileLocks& held() const { return held_; }
  /// The kernel lets go of the mount: requests that wait for a lock get EIO.
  void end();

 private:
  class Waiting;
  Task<Result<>> lock(const Request& request, BlockNo inode, bool wait, FileLock wanted);
  Task<Result<>> unlock(const Request& request, BlockNo inode, FileLock which);
  Task<void> unlock_all(BlockNo inode, FileLockKind kind, std::uint64_t owner);
  std::vector<std::uint64_t> forget_released(BlockNo inode, const fuse_release_in& how);

  FileLocks* locks_ = nullptr;
  bool ended_ = false;
  RecordLockOwners owners_;
  HeldFileLocks held_;
  std::map<std::uint64_t, LockWaiter*> waiting_;  ///< by the request's number
};

}  // namespace corral
