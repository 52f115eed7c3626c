/// Searches a mounted volume for an inode that has a certain block.
///
/// An fsck gives a file a copy of a shared block, and the copy's address may differ from the original's in one bit.
/// Nothing else points to such a copy. So a second pointer to the block shows that the bit has flipped instead.
#pragma once

#include <deque>

#include "fs/scrub/checker.h"

namespace corral::scrub {

class OwnerSearch {
 public:
  /// It starts with `first`. The inodes before the block follow, nearest first, because data mostly lies behind its
  /// dinode.
  OwnerSearch(ResourceGroups& groups, Checker& checker, BlockNo block, BlockNo first);

  BlockNo block() const { return block_; }
  /// The block is found, which the checker remembers, or no inode is left.
  bool is_over() const { return is_found_ || (inodes_.empty() && groups_left_ == 0); }
  /// Examines a slice of one inode, or lists the inodes of one resource group. Damage is no error.
  Task<Result<>> step();

 private:
  Task<Result<>> list_next_group();

  ResourceGroups& groups_;
  Checker& checker_;
  const BlockNo block_;
  std::size_t next_group_;
  std::size_t groups_left_;
  std::deque<BlockNo> inodes_;
  std::uint64_t file_block_ = 0;  ///< of the first of those
  bool is_found_ = false;
};

}  // namespace corral::scrub
