/// corral locks --cluster, and the holders that corral status names for its waiting processes.
#pragma once

#include <string>

#include "fs/control/reports/status.h"
#include "tools/corral/mounts.h"

namespace corral {

Result<reports::ClusterLocks> ask_lock_waits(const CorralMount& mount);
std::string lock_waits_text(const reports::ClusterLocks& report);

/// Adds the awaited locks to the waiting processes, as far as they are found.
void add_holders_of_waiting(const CorralMount& mount, reports::Status& status);

}  // namespace corral
