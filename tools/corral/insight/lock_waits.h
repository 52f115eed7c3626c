/// corral locks --cluster, and the holders that corral status names for its waiting processes.
#pragma once

#include <string>

#include "tools/corral/mounts.h"

namespace corral {

/// The report of fs/mount/insight/cluster_locks.h, with the names of the users.
Result<nlohmann::json> ask_lock_waits(const CorralMount& mount);
std::string lock_waits_text(const nlohmann::json& report);

/// Adds "path", "holders" and "deadlock" to the entries of "waiting" in the mount's status, as far as they are found.
void add_holders_of_waiting(const CorralMount& mount, nlohmann::json& status);

}  // namespace corral
