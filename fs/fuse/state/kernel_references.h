/// Tracks the kernel's inode references (lookup counts) across all incarnations of a mount. Each incarnation's
/// filesystem keeps the counts while it exists (Inode::lookups). Between incarnations this class keeps them.
///
/// An inode that the kernel knows from a lost incarnation may be gone, and its block may hold a new one. Requests carry
/// no generation, so the old node ID is then retired, and the new inode gets an alias until the kernel forgets it.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <unordered_map>

#include "fs/core/filesystem.h"
#include "fs/fuse/kernel/channel.h"
#include "fs/fuse/kernel/encode.h"
#include "fs/fuse/loss/loss_record.h"
#include "fs/fuse/state/ledger.h"

namespace corral {

class KernelReferences {
 public:
  KernelReferences(BlockNo root, Ledger& ledger, LossRecord& record)
      : root_(root), ledger_(ledger), record_(record), numbers_(root) {}
  const NodeNumbers& numbers() const { return numbers_; }
  /// 0 for an inode that the kernel does not know. `filesystem` is null between incarnations.
  std::uint64_t formal_number(Filesystem* filesystem, BlockNo inode) const;
  /// Between incarnations: the node IDs that the kernel has.
  std::vector<std::uint64_t> nodes() const;

  /// Takes over the counts from a filesystem that is about to be destroyed.
  void take_over(Filesystem& filesystem);
  /// Hands the counts to the next incarnation's filesystem.
  void hand_over(Filesystem& filesystem);
  /// The file was open when the incarnation was lost. Its next lookup gives the kernel a new inode.
  void make_obsolete(BlockNo inode);
  void save(Filesystem& filesystem, SavedFront& saved) const;
  void restore(const SavedFront& saved);
  void restore_aliases();
  /// False if the count may stay above 0 although the kernel no longer finds the inode. A count from before a crash may
  /// include a reply that was never sent, and the kernel unhashes an obsolete inode (fuse_iget()).
  bool is_exact(BlockNo inode) const { return !inexact_.contains(inode); }
  /// Whether the kernel still has an earlier inode of this block.
  bool has_retired(BlockNo inode) const { return retired_.contains(inode); }
  /// For an inexact count: whether the kernel may have instantiated the inode again since the last call.
  bool take_doubt(BlockNo inode);

  /// The inode generation reported to the kernel, which keeps 32 bits of it. No kernel inode has the same nodeid and
  /// generation as an earlier one.
  std::uint64_t generation_of(BlockNo inode, std::uint64_t formal_number) const;

  /// Called when the kernel has dropped its last reference to an inode.
  std::function<void(BlockNo inode)> on_forgotten;
  /// Handles FORGET and BATCH_FORGET. `filesystem` is null between incarnations.
  void forget(Filesystem* filesystem, const Message& message);
  void forget(Filesystem* filesystem, std::uint64_t node, std::uint64_t count);

 private:
  std::uint32_t times_voided(BlockNo inode) const;
  void retire(BlockNo inode, std::uint64_t lookups);
  void forget_retired(Filesystem* filesystem, std::uint64_t node, std::uint64_t count);
  void forgotten(BlockNo inode);
  void drop_alias(BlockNo inode);

  const BlockNo root_;
  Ledger& ledger_;
  LossRecord& record_;
  NodeNumbers numbers_;
  std::map<BlockNo, std::map<std::uint64_t, std::uint64_t>> retired_;  ///< lookup counts, by block and node ID
  std::unordered_map<BlockNo, bool> inexact_;                          ///< the result of take_doubt()
  KnownInodes known_;                                                  ///< used between incarnations
  /// Counts how often each inode was open when an incarnation was lost. An entry lasts while the kernel references the
  /// inode. The kernel is given a new generation, which makes its old inode stale, with its open files and mappings.
  std::map<BlockNo, std::uint32_t> voided_;
};

}  // namespace corral
