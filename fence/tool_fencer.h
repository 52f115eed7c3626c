/// The fencer with which fsck.corral gets past dead nodes, and past the reservation that they have left.
#pragma once

#include "dlm/cluster/access/tool_fencing.h"

namespace corral {

/// A cluster::MakeToolFencer.
Task<Result<std::unique_ptr<cluster::Fencer>>> make_tool_fencer(Executor& executor, cluster::ClusterArea area,
                                                                std::vector<cluster::Slot> silent);

}  // namespace corral
