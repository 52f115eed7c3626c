/// Gives a volume a new cluster identity, which a clone needs before it is mounted beside its original.
#pragma once

#include "base/async/task.h"
#include "base/result.h"
#include "dlm/cluster/area/area.h"

namespace corral {

/// Sets the cluster UUID and secret from `fresh`, and frees all slots. The settings are kept, and dirty journals are
/// left for the first mount. The volume must not be in use. `is_copy` means that the nodes in the slots never wrote to
/// this disk. An interrupted run can be repeated.
Task<Result<>> renew_cluster(cluster::ClusterArea area, cluster::Header fresh, bool is_copy);

}  // namespace corral
