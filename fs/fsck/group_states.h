/// What the bitmaps on the disk say. A sound volume's are looked at group by group; all of them are kept only where
/// repairs are to be made, which must spare what may still be of use.
#pragma once

#include <cstdint>
#include <vector>

#include "fs/fsck/volume.h"

namespace corral::fsck {

struct GroupStates {
  std::vector<std::uint8_t> bytes;  ///< four blocks in each, as in the bitmap
  /// The header or a bitmap block was lost: the states are no evidence.
  bool lost = false;

  /// `index` counts from the group's first data block.
  ondisk::BlockState at(std::uint64_t index) const {
    const auto shift = static_cast<int>(index % ondisk::kBlocksPerBitmapByte * 2);
    return static_cast<ondisk::BlockState>(bytes[index / ondisk::kBlocksPerBitmapByte] >> shift & 3);
  }
};

/// Reads ahead of a pass that visits all groups in order, and has reached this one.
void expect_bitmaps(Volume& volume, std::size_t index);
Task<Result<GroupStates>> read_states(Volume& volume, const Group& group);

/// Brings the states of all groups into volume.map; does nothing the second time.
Task<Result<>> load_states(Volume& volume);

}  // namespace corral::fsck
