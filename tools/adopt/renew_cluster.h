/// Another cluster on the same volume: what a copy needs before it is mounted beside its original.
#pragma once

#include "base/result.h"
#include "base/task.h"
#include "cluster/area/area.h"

namespace corral {

/// Gives the cluster UUID and secret of `fresh`, and frees all slots; the settings stay. Journals that are dirty stay
/// so: the first node that mounts the volume replays them. The volume is not in use, and `is_copy` says that the nodes
/// that have slots never wrote to this disk. Cut off half-way, the same command completes it.
Task<Result<>> renew_cluster(cluster::ClusterArea area, cluster::Header fresh, bool is_copy);

}  // namespace corral
