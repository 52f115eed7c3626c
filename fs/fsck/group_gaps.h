/// Infers the resource groups that have lost both their rindex entry and their header.
///
/// Without a group, every file in such a gap would be deleted. With a wrong one, its bitmap overwrites data. The number
/// of surviving bitmap blocks gives a group's size to within the reach of one such block, and the next group's bitmap
/// gives its end. Without this evidence, a group is as large as it can be before its bitmap overwrites data.
#pragma once

#include <cstdint>
#include <vector>

#include "fs/fsck/volume.h"

namespace corral::fsck {

/// Space that could hold a group of any use.
constexpr std::uint64_t kLeastGroupBlocks = 64;

struct GroupGap {
  BlockNo begin;
  BlockNo end;
  std::uint32_t usual_length = 0;  ///< the blocks of header and bitmap of the group before the gap
  bool may_be_unused = false;      ///< the volume may end at `begin`, on a larger device
};

/// Whether the gap may have had a group with files.
Task<Result<bool>> begins_with_metadata(Volume& volume, GroupGap gap);
/// Returns the groups in order. Fails if so much space is without evidence that a guess would destroy too much.
Task<Result<std::vector<Group>>> groups_in_gap(Volume& volume, GroupGap gap);

}  // namespace corral::fsck
