/// Copies of the resource groups' bitmaps, so that checking a file does not take a group's glock from the node that
/// allocates there.
///
/// A copy may be old. It is trusted if it agrees with the caller, and is taken again before it contradicts the caller.
/// The caller holds the glock of the blocks' inode, so the second result is exact.
#pragma once

#include <map>
#include <optional>
#include <vector>

#include "fs/core/space/resource_groups.h"

namespace corral::scrub {

class BitmapCopies {
 public:
  BitmapCopies(ResourceGroups& groups, std::uint64_t limit_bytes) : groups_(groups), limit_bytes_(limit_bytes) {}

  /// The first block that is not in this state. The extent is within one group. A damaged group contradicts nothing.
  Task<Result<std::optional<BlockNo>>> first_not_in(ondisk::BlockState state, Extent extent);
  /// The group's present bitmap, valid until the next call. A damaged group gives a corrupt error.
  Task<Result<BitmapView>> take(std::size_t index);

 private:
  ResourceGroups& groups_;
  const std::uint64_t limit_bytes_;
  std::uint64_t bytes_ = 0;
  std::map<std::size_t, std::vector<std::byte>> copies_;  ///< empty for a damaged group
};

}  // namespace corral::scrub
