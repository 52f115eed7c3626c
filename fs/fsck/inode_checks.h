/// The checks that compare a valid dinode with its own blocks. Each repair is a finding, and changes `block` too.
#pragma once

#include <optional>

#include "fs/fsck/height_probe.h"
#include "fs/fsck/inode_walk.h"

namespace corral::fsck {

// Before the walk.
void check_file_type(BlockSource& volume, BlockNo inode, BlockBytes& block);
/// Returns the height that it has set, if any.
Task<Result<OtherHeight>> check_height(BlockSource& volume, BlockNo inode, BlockBytes& block);

// After the walk.
/// Returns the height that explains a wrong block count. The caller sets it, and walks again.
Task<Result<OtherHeight>> find_greater_height(BlockSource& volume, BlockNo inode, const BlockBytes& block,
                                              const InodeWalk& walk);
/// With an ACL the mode's group bits are its mask (acl(5)). Without it they would become the group's own rights, so the
/// group keeps only those of the others.
std::uint32_t mode_without_acl(std::uint32_t mode);
void narrow_mode_after_loss(BlockSource& volume, BlockNo inode, BlockBytes& block, const InodeWalk& walk);
/// It also writes what the walk has changed in the dinode.
void check_block_count(BlockSource& volume, BlockNo inode, BlockBytes& block, const InodeWalk& walk);

}  // namespace corral::fsck
