/// Finds the cluster area of a volume whose superblock or system directories are corrupt. Nodes that have them cached
/// keep running, and must still be detected.
#pragma once

#include <optional>

#include "base/async/task.h"
#include "base/result.h"
#include "dlm/cluster/area/area.h"

namespace corral::cluster {

/// Searches the device's first gigabytes, where mkfs.corral puts the area after the journals, for at most half a
/// second. It skips corrupt and unreadable blocks. The result may belong to an erased volume.
Task<std::optional<ClusterArea>> find_lost_area(Executor& executor, Device& device);

}  // namespace corral::cluster
