/// Lets a volume be mounted on other extents than those that its nodes last wrote to (fs/node/mapping_check.h).
#pragma once

#include "base/async/task.h"
#include "base/result.h"
#include "dlm/cluster/area/area.h"

namespace corral {

/// Clears the mapping that the view and the slots of dead nodes record. No node may be alive.
Task<Result<>> accept_mapping(cluster::ClusterArea area);

}  // namespace corral
