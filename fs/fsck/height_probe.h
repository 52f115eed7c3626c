/// Proves that a dinode records a wrong height.
///
/// A wrong height moves every byte of a file, so a lost or empty indirect block must never pass for one. Another height
/// is accepted only if each pointer above its data leads to an indirect block, and if the tree then has exactly the
/// blocks that the dinode counts. Where only one block tells the two heights apart, the data must also end at EOF.
/// A tree that leads to any data at its recorded height is never lowered.
/// Without this proof the recorded height stays, and with it everything that can be read.
#pragma once

#include <optional>

#include "fs/fsck/block_source.h"

namespace corral::fsck {

/// Empty if no other height is proven.
using ProvenHeight = std::optional<std::uint16_t>;

struct OtherHeight {
  ProvenHeight height;
  /// One stray pointer or misdirected write that leads to another file's tree would look the same. Only a count of all
  /// owners can tell.
  bool may_be_foreign = false;
};

/// For a valid dinode. Most healthy files cost one read for each level.
Task<Result<OtherHeight>> lower_height(BlockSource& volume, BlockNo inode, std::span<const std::byte> dinode);
/// For a valid dinode of a regular file, whose tree has `blocks` at the recorded height.
Task<Result<OtherHeight>> greater_height(BlockSource& volume, BlockNo inode, std::span<const std::byte> dinode,
                                         std::uint64_t blocks);
/// For a regular file whose recorded height is impossible. The size may confirm the tree in place of the block count.
Task<Result<ProvenHeight>> lost_height(BlockSource& volume, BlockNo inode, std::span<const std::byte> dinode);

}  // namespace corral::fsck
