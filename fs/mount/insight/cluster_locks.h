/// Joins the nodes' replies (lock_report.h) into the report of corral locks --cluster, and finds deadlocks.
#pragma once

#include <stop_token>
#include <string>

#include "fs/mount/insight/insight_parts.h"

namespace corral {

Task<reports::ClusterLocks> survey_locks(const InsightParts& parts, std::stop_token stop);

/// Pure. `replies` are those to the question for the holders of `wanted`.
reports::ClusterLocks join_locks(const std::vector<peers::LockKey>& wanted, PeerReplies replies);

/// "node b, flock (PID 812, user root)".
std::string holder_in_words(const reports::Holder& holder);

}  // namespace corral
