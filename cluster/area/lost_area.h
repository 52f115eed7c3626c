/// Finds the cluster area of a volume whose superblock or system directories are damaged: nodes that have them in
/// memory go on working, and must be seen all the same.
#pragma once

#include <optional>

#include "base/result.h"
#include "base/task.h"
#include "cluster/area/area.h"

namespace corral::cluster {

/// Looks for records of an area in the device's first gigabytes, for half a second at most: mkfs.corral puts the area
/// behind the journals. It may be the area of a volume that is no more. Damage and places that cannot be read are
/// passed over.
Task<std::optional<ClusterArea>> find_lost_area(Executor& executor, Device& device);

}  // namespace corral::cluster
