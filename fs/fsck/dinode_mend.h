/// Repairs within a dinode that is not sound in itself.
#pragma once

#include "fs/fsck/volume.h"

namespace corral::fsck {

/// Whether a dinode's block holds an entry "." for that inode, whatever its header and mode say. A directory that fsck
/// has rebuilt is sorted by hash, so the entry need not be the first.
bool has_dot_entry(std::span<const std::byte> block, BlockNo inode);

/// Makes the block pass check_dinode() if so little of it is damaged that it clearly is an inode; each repair is a
/// finding. False where it is none, or a repair was declined. Writes what it changes.
Task<Result<bool>> mend_dinode(BlockSource& volume, BlockNo inode, std::span<std::byte> block);

/// Whether `bit` is in the allocation goal of a dinode, and that goal is outside the volume. Corral accepts any goal,
/// but fsck.gfs2 3.5 repairs such a one, perhaps by one bit.
bool is_in_impossible_goal(const BlockSource& volume, std::span<const std::byte> block, std::size_t bit);

}  // namespace corral::fsck
