#include "fs/core/space/locked_groups.h"

#include <utility>

namespace corral {

Task<Result<LockedGroups>> lock_resource_groups(Allocator& allocator, AllotmentRequest request,
                                                std::vector<BlockNo> released) {
  LockedGroups groups;
  if (request.blocks != 0 && !released.empty()) {
    CO_TRY(auto both, co_await allocator.allot_and_release(request, std::move(released)));
    groups.allotment.emplace(std::move(both.first));
    groups.release.emplace(std::move(both.second));
  } else if (request.blocks != 0) {
    CO_TRY(groups.allotment, co_await allocator.allot(request));
  } else if (!released.empty()) {
    CO_TRY(groups.release, co_await allocator.prepare_release(std::move(released)));
  }
  co_return groups;
}

}  // namespace corral
