/// A mount's report (mount_report.h) in OpenMetrics' text format. Pure.
///
/// Every family begins with corral_ and is described where it is made; docs/reference/metrics.md lists them all.
#pragma once

#include <cstdint>
#include <string>

#include "fs/control/reports/counters.h"
#include "fs/control/reports/status.h"

namespace corral {

std::string open_metrics(const reports::Status& status, const reports::Counters& counters);
/// While a node that the cluster has lost is on its way back: there is nothing else to tell.
std::string open_metrics_of_lost_life(std::uint64_t rejoins);

}  // namespace corral
