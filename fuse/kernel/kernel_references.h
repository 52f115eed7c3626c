/// The inodes that the kernel refers to, through all lives of a mount. Each life's filesystem counts the references
/// while it is there (Inode::lookups); between two lives they are counted here.
#pragma once

#include <cstdint>
#include <functional>
#include <map>

#include "fs/filesystem.h"
#include "fuse/kernel/channel.h"

namespace corral {

class KernelReferences {
 public:
  explicit KernelReferences(BlockNo root) : root_(root) {}

  /// The filesystem is about to go.
  void take_over(Filesystem& filesystem);
  /// The next life's filesystem counts from now on.
  void hand_over(Filesystem& filesystem);
  /// The file was open when the life was lost, and goes on: the kernel keeps its object.
  void survives(BlockNo inode) {
    if (const auto found = voided_.find(inode); found != voided_.end()) --found->second;
  }

  /// What the kernel is told as the inode's generation. It knows 32 bits of it, and no object has the same nodeid and
  /// generation as one before it.
  std::uint64_t generation_of(BlockNo inode, std::uint64_t formal_number) const;

  /// Called when the kernel's last reference to an inode has gone.
  std::function<void(BlockNo inode)> on_forgotten;
  /// FORGET and BATCH_FORGET. `filesystem` is null between two lives.
  void forget(Filesystem* filesystem, const Message& message);
  void forget(Filesystem* filesystem, std::uint64_t node, std::uint64_t count);

 private:
  const BlockNo root_;
  KnownInodes known_;  ///< between two lives
  /// Inodes that were open when a life was lost, and how often that happened, for as long as the kernel refers to them:
  /// it is told of another generation, so that its object of then, with what is open and mapped, is of no use any more.
  std::map<BlockNo, std::uint32_t> voided_;
};

}  // namespace corral
