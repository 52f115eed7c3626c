/// What the reports of this directory are made from. All of it outlives them.
#pragma once

#include <functional>
#include <string>

#include "fs/fuse/front.h"
#include "fs/mount/insight/disk_jobs.h"
#include "fs/mount/insight/peer_messages.h"
#include "fs/mount/insight/process_finder.h"
#include "fs/node/peer_queries.h"

namespace corral {

struct InsightParts {
  Executor& executor;
  Filesystem& filesystem;
  Front& front;
  ClusterNode* node;  ///< null on a single-node mount
  const DiskJobs& jobs;
  ProcessFinder& processes;
  PeerQueries& queries;
  /// Tells the log, the hooks and the history. `about` has further fields.
  std::function<void(const std::string& event, const std::string& detail, nlohmann::json about)> tell_event;
};

/// A command must reply within two seconds. These are the shares of a question that needs only memory, and of one that
/// reads /proc.
inline constexpr Duration kQuickReplyLimit = std::chrono::milliseconds(450);
inline constexpr Duration kSearchLimit = std::chrono::milliseconds(350);
inline constexpr Duration kSearchReplyLimit = kSearchLimit + std::chrono::milliseconds(300);

/// Each node that has not replied, and each that has failed and not rejoined.
std::vector<reports::MissingNode> list_missing(PeerReplies replies);

}  // namespace corral
