/// Commits the repair of one inode. It is a single transaction, so a crash leaves the inode damaged or repaired.
#pragma once

#include "fs/scrub/inode_examination.h"

namespace corral::scrub {

/// The caller holds the freeze glock, and the inode's exclusively. Sets the verdict's remedy. `directory` is rebuilt in
/// new blocks.
Task<Result<>> repair_inode(Filesystem& filesystem, InodeBlocks& blocks, fsck::BlockBytes& dinode,
                            std::optional<DirectoryRemains> directory, Verdict& verdict);
/// The same for a block that is restored exactly, so even the ctime stays.
Task<Result<>> restore_block(Filesystem& filesystem, InodeBlocks& blocks, Verdict& verdict);

}  // namespace corral::scrub
