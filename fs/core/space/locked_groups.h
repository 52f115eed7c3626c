/// The locked resource groups of an operation that may allocate blocks, free blocks, or both.
#pragma once

#include <optional>
#include <vector>

#include "fs/core/space/allocator.h"

namespace corral {

struct LockedGroups {
  std::optional<Allotment> allotment;  ///< if blocks were requested
  std::optional<Release> release;      ///< if blocks are to be freed
};

/// Locks a group with `request.blocks` free blocks, unless that is 0, and the groups of `released`. Fails like
/// Allocator::allot() and Allocator::prepare_release().
Task<Result<LockedGroups>> lock_resource_groups(Allocator& allocator, AllotmentRequest request,
                                                std::vector<BlockNo> released);

}  // namespace corral
