/// Joins the nodes' replies (lock_report.h) into the report of corral locks --cluster, and finds deadlocks.
/// corral-locks(8) describes the fields.
#pragma once

#include <stop_token>
#include <string>

#include "fs/mount/insight/insight_parts.h"

namespace corral {

Task<nlohmann::json> survey_locks(const InsightParts& parts, std::stop_token stop);

/// Pure. `replies` are those to the question for the holders of `wanted`.
nlohmann::json join_locks(const nlohmann::json& wanted, const PeerReplies& replies);

/// For an entry of "holders": "node b, flock (PID 812, user root)".
std::string holder_in_words(const nlohmann::json& holder);

}  // namespace corral
