/// The resource groups of an operation that may take blocks, give blocks back, do both or do neither.
#pragma once

#include <optional>
#include <vector>

#include "fs/space/allocator.h"

namespace corral {

struct LockedGroups {
  std::optional<Allotment> allotment;  ///< if blocks were asked for
  std::optional<Release> release;      ///< if blocks were named
};

/// Locks a group with room for `request.blocks` unless that is 0, and the groups of `released`. Errors are those of
/// Allocator::allot() and Allocator::prepare_release().
Task<Result<LockedGroups>> lock_resource_groups(Allocator& allocator, AllotmentRequest request,
                                                std::vector<BlockNo> released);

}  // namespace corral
