/// Keeps the handles of a lost incarnation away from the page cache, which the kernel uses without asking the server.
///
/// Usually the file gets a new generation, so that the kernel fails its old inode (KernelReferences). But the kernel
/// then also drops the dentry, with every mount on it (d_invalidate()), and a bind mount of the file fails for good. A
/// mounted file therefore keeps its inode. Until its lost handles are closed, new handles bypass the page cache. If it
/// was open for writing, no page is filled for a mapping either, because a lost mapping could store to that page.
/// The refused writes of its lost handles may leave pages behind (FileWrite::finish_write()), so the file stays on
/// record until those are dropped.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/async/task.h"
#include "base/strong.h"
#include "fs/fuse/loss/loss_record.h"

namespace corral {

class Filesystem;

class LostHandles {
 public:
  explicit LostHandles(LossRecord& record) : record_(record) {}
  void restore();

  /// The lost incarnation has counted so many handles of the file.
  void lose(BlockNo inode, std::uint32_t handles, bool writing);
  /// A handle that no incarnation counts has been released. `is_current` is false if another inode has its block now.
  void released(BlockNo inode, bool serving, bool is_current);
  /// By inode, how many handles give EIO until they are closed. After a crash a count may be too high.
  const std::map<BlockNo, std::int64_t>& dead() const { return dead_; }
  /// The files that the lost incarnation had open for writing, until decide().
  std::vector<BlockNo> written() const;
  bool any_undecided() const { return !undecided_.empty(); }
  /// Before the next incarnation serves. Returns the files that need a new generation.
  std::set<BlockNo> decide(const std::function<bool(BlockNo)>& survives,
                           const std::function<bool(BlockNo)>& is_mounted);
  /// The kernel no longer has the inode, or has dropped its leftover pages.
  void forget(BlockNo inode);

  bool shares_inode(BlockNo inode) const { return kept_.contains(inode) && kept_.at(inode).handles != 0; }
  bool may_have_leftover_pages(BlockNo inode) const { return kept_.contains(inode) && !shares_inode(inode); }
  bool may_fill_pages(BlockNo inode) const { return !shares_inode(inode) || !kept_.at(inode).writing; }

 private:
  struct Open {
    std::int64_t handles = 0;
    bool writing = false;
  };
  void keep(BlockNo inode, Open open);
  void count_dead(BlockNo inode, std::int64_t change);

  LossRecord& record_;
  std::map<BlockNo, Open> undecided_;
  std::map<BlockNo, std::int64_t> released_;  ///< between two incarnations
  std::map<BlockNo, Open> kept_;
  std::map<BlockNo, std::int64_t> dead_;
};

/// The inodes at these paths from the volume's root. Paths that do not exist are left out.
Task<std::set<BlockNo>> inodes_at(Filesystem& filesystem, std::vector<std::string> paths);

}  // namespace corral
