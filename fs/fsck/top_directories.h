/// Finds the block size, the master directory and the root directory when the superblock does not lead to them.
///
/// A scan of the device finds all directories, because each dinode records its own address. A top directory is its
/// own parent. If its dinode is lost, the superblock or the ".." of its subdirectories still names it.
///
/// mkfs leaves the dinodes of an earlier volume on a disk without discard. Its journals overwrite the start of the
/// disk, so the first system directory belongs to the latest volume. That volume's bitmaps exclude the other dinodes.
/// Timestamps decide nothing, because the clocks of two mkfs runs may disagree.
#pragma once

#include <cstdint>
#include <optional>

#include "base/ondisk/layout.h"
#include "fs/fsck/working_copy.h"

namespace corral::fsck {

struct TopDirectories {
  std::uint32_t block_size = 0;
  std::optional<ondisk::InodeIdentity> master;
  std::optional<ondisk::InodeIdentity> root;
  bool proven = false;  ///< each is the only candidate with more evidence than a missing name
};

/// `recorded` has what a valid superblock says, and is empty otherwise. The result has block size 0 if the device has
/// no dinode. `disk` must have no changes, and gets none.
Task<Result<TopDirectories>> find_top_directories(WorkingCopy& disk, TopDirectories recorded);

/// Sets the superblock's constant fields and its block size.
void set_format(ondisk::Superblock& superblock, std::uint32_t block_size);

}  // namespace corral::fsck
