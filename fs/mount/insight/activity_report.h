/// One node's part of corral top --cluster: it samples its requests for a while, and replies with its busiest
/// processes and files. cluster_activity.h joins the parts, and corral-top(8) describes the fields.
#pragma once

#include <stop_token>

#include "fs/mount/insight/insight_parts.h"

namespace corral {

/// Returns a peers::Activity or a PeerRefusal.
Task<nlohmann::json> sample_activity(const InsightParts& parts, Duration interval, std::stop_token stop);

}  // namespace corral
