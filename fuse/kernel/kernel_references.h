/// Tracks the kernel's inode references (lookup counts) across all incarnations of a mount. Each incarnation's
/// filesystem keeps the counts while it exists (Inode::lookups). Between incarnations this class keeps them.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <unordered_set>

#include "fs/filesystem.h"
#include "fuse/kernel/channel.h"
#include "fuse/ledger.h"

namespace corral {

class KernelReferences {
 public:
  KernelReferences(BlockNo root, Ledger& ledger) : root_(root), ledger_(ledger) {}

  /// Takes over the counts from a filesystem that is about to be destroyed.
  void take_over(Filesystem& filesystem);
  /// Hands the counts to the next incarnation's filesystem.
  void hand_over(Filesystem& filesystem);
  /// The file was open when the incarnation was lost, and survives. The kernel keeps its inode.
  void survives(BlockNo inode);
  /// The file was open when the incarnation was lost. Its next lookup gives the kernel a new inode.
  void make_obsolete(BlockNo inode);
  void save(Filesystem& filesystem, SavedFront& saved) const;
  void restore(const SavedFront& saved);
  /// False for a count from before a crash, which may include a reply that was never sent.
  bool is_exact(BlockNo inode) const { return !inexact_.contains(inode); }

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

  const BlockNo root_;
  Ledger& ledger_;
  std::unordered_set<BlockNo> inexact_;
  KnownInodes known_;  ///< used between incarnations
  /// Counts how often each inode was open when an incarnation was lost. An entry lasts while the kernel references the
  /// inode. The kernel is given a new generation, which makes its old inode stale, with its open files and mappings.
  std::map<BlockNo, std::uint32_t> voided_;
};

}  // namespace corral
