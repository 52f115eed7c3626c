/// Decides what a scrub does about the blocks of one inode that fail their checksums. It sees no other inode, so it
/// leaves to fsck whatever only the whole volume can confirm. docs/internals/CHECKSUMS.md explains the rules.
#pragma once

#include "fs/scrub/inode_examination.h"

namespace corral::scrub {

/// Call this after the examination, with its dinode and remains. Adds to the verdict, and puts the repairs into
/// `blocks`. Returns true if the only repair is the exact restoration of one block.
Task<Result<bool>> judge_failed_seals(InodeBlocks& blocks, const fsck::BlockBytes& dinode,
                                      const std::optional<DirectoryRemains>& remains, Verdict& verdict);

}  // namespace corral::scrub
