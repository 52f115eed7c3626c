/// One node's replies for corral locks --cluster. cluster_locks.h asks in two rounds:
///
///     waits    Which locks do your requests wait for?
///     holders  Who holds these locks on your node, and who still waits for them?
///
/// A master also names the holders on other nodes, because those nodes may not reply.
#pragma once

#include "fs/mount/insight/insight_parts.h"

namespace corral {

/// A report has at most so many waiters.
inline constexpr std::size_t kMostLockWaits = 200;

peers::Waits report_waits(const InsightParts& parts);
Task<peers::Holders> report_holders(const InsightParts& parts, std::vector<peers::LockKey> wanted);

}  // namespace corral
