/// Frees inodes that have neither links nor references.
///
/// In a cluster, the last node to release an inode frees it. Each node holds the inode's iopen glock shared while the
/// inode is in memory. To free it, a node tries that glock in EX. The holders get a callback, and each tries in turn
/// when it drops its reference. Inodes that a dead node had open are found by their unlinked state in the bitmaps,
/// either by a full scan or when a resource group is used.
///
/// A node that removes a tree needs a resource group for each unlink. If the nodes that have the inodes cached freed
/// them at once, the group would be handed over twice for every file. So they only drop the inodes, the remover tries a
/// second time, and they look later whether anything is left.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <set>
#include <span>
#include <vector>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/result.h"
#include "fs/core/inode.h"

namespace corral {

class Filesystem;

/// True while the node unmounts without waiting for others (GlockTable::wait_no_more()). Work that needs a lock is
/// left, as after a crash, to the next recovery or mount.
bool is_left_to_others(const Error& error);

class Reclaimer {
 public:
  explicit Reclaimer(Filesystem& filesystem);
  ~Reclaimer();
  Reclaimer(const Reclaimer&) = delete;
  Reclaimer& operator=(const Reclaimer&) = delete;

  /// If the unlinked inode has no references any more, frees its blocks in the background.
  void reclaim_if_unused(const InodeRef& inode);
  /// Waits until no inode is being freed. Used before reporting ENOSPC, at unmount, and in tests.
  Task<void> finished();
  bool busy() const { return reclaims_.running() != 0; }

  /// Reports unlinked dinodes that were found incidentally.
  void found(std::span<const BlockNo> unlinked);
  /// Another node wants to free the inode.
  void wanted_by_another(BlockNo address);
  /// Scans all bitmaps for unlinked inodes that dead nodes had open. Returns false if `must_stop` has ended that early.
  Task<bool> sweep(std::function<bool()> must_stop);
  /// The same for the groups whose unlinked inodes another node's sweep() cannot see on the disk yet.
  Task<void> sweep_held_groups();
  /// Recent callbacks may have been lost in the view change. So this node retries the inodes that it recently left to
  /// other nodes, which notifies them again. Returns true if there are any, and the caller then calls look_again().
  bool view_changed();
  /// Retries the inodes that could not be checked.
  Task<void> look_again();

  /// Call this at unmount, after the kernel has released the mount. Frees everything that this node is responsible for,
  /// and leaves later inodes to others.
  Task<void> reclaim_everything();

 private:
  enum class Tries : std::uint8_t { once, twice };
  Task<void> reclaim_soon(InodeRef inode);
  Task<void> reclaim(InodeRef inode, Tries tries);
  Task<Result<>> free_inode(InodeRef inode, Tries tries);
  Task<void> try_again(BlockNo address);
  bool is_another_removing() const;
  void look_at(BlockNo address);
  Task<void> look_at_postponed();
  Task<Result<>> free_contents(const LockedInode& inode);
  Task<Result<bool>> may_free(Inode& inode, GlockHolder& iopen, Tries tries);
  void report_sweep(const Result<>& swept) const;
  void leave_to_others(BlockNo address);
  Task<void> reclaim_left_over(BlockNo address);
  Task<Result<>> reclaim_one_left_over(BlockNo address);
  Task<Result<InodeRef>> find_left_over(BlockNo address);
  static bool is_looked_after(const InodeRef& known);
  void another_node_left(const InodeRef& known);

  Filesystem& fs_;
  Volume& volume_;
  std::set<BlockNo> not_looked_at_;  ///< this node must try again to free them
  struct LeftToOthers {
    BlockNo address;
    Time when;
  };
  std::deque<LeftToOthers> left_to_others_;  ///< recently
  bool closed_ = false;                      ///< other nodes free unlinked inodes from now on
  std::vector<BlockNo> postponed_;
  Time postponed_until_{};
  Signal hurried_;
  Semaphore slots_;
  Scope reclaims_;
};

}  // namespace corral
