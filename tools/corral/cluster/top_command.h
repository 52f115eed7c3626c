/// corral top [--once] [--json] [MOUNTPOINT]: what a mount does, as rates per second; as JSON its counters.
/// With --cluster it shows all nodes (tools/corral/insight/cluster_top.h).
#pragma once

#include <string>

#include "fs/control/reports/counters.h"

namespace corral {

/// The rates between two replies, as people read them.
std::string rates_text(const std::string& directory, const reports::Counters& before, const reports::Counters& after);

}  // namespace corral
