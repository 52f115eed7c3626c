/// Infers the resource groups that have lost both their rindex entry and their header.
///
/// Without a group, every file in such a gap would be deleted. With a wrong one, its bitmap overwrites data. The number
/// of surviving bitmap blocks gives a group's size to within the reach of one such block, and the next group's bitmap
/// gives its end. Without this evidence, a group is as large as it can be before its bitmap meets a referenced block.
/// The caller verifies the result.
#pragma once

#include <cstdint>
#include <vector>

#include "fs/fsck/references.h"

namespace corral::fsck {

/// Space that could hold a group of any use.
constexpr std::uint64_t kLeastGroupBlocks = 64;

struct GroupGap {
  BlockNo begin;
  BlockNo end;
  std::uint32_t usual_length = 0;  ///< the blocks of header and bitmap of the group before the gap
  bool may_be_unused = false;      ///< the volume may end at `begin`, on a larger device
};

struct InferredGroups {
  std::vector<Group> groups;  ///< in order
  /// A block of a new header or bitmap that may hold data of a file that has lost its name, or 0.
  BlockNo unproven{};
};

/// Fails if too much space is without evidence.
Task<Result<InferredGroups>> groups_in_gap(Volume& volume, const References& references, GroupGap gap);

}  // namespace corral::fsck
