/// What a running mount tells of itself through its control socket: which node of the cluster it is, which locks are
/// waited for, and what it has done so far. It answers from memory alone: nothing here waits, or asks another node.
///
///     status     the mount, its membership, whether it has withdrawn, and why, and which processes wait
///     locks      the lock manager's resources that are waited for (with "all": all that this node knows), and the
///                glocks of this mount that are on their way
///     counters   requests by kind with their latencies, and the work of glocks, locks, journal and cache, since the
///                mount began
#pragma once

#include <string>
#include <vector>

#include <nlohmann/json_fwd.hpp>

#include "base/result.h"
#include "fs/filesystem.h"
#include "fuse/front.h"
#include "node/cluster_node.h"

namespace corral {

/// "poor_links" of a status.
nlohmann::json describe_links(const std::vector<cluster::PoorLink>& links);

class MountReport {
 public:
  /// What there is to tell of; all outlives the report. No node: a lock_nolock mount.
  struct Parts {
    std::string device;
    std::string directory;
    Filesystem& filesystem;
    const Front& front;
    const ClusterNode* node = nullptr;
  };
  explicit MountReport(Parts parts) : parts_(std::move(parts)) {}

  /// EINVAL for a command that there is not.
  Result<nlohmann::json> answer(const nlohmann::json& request) const;
  nlohmann::json status() const;
  /// The processes that wait for other nodes, a freeze or a lock for longer than that, a few at most. The longest
  /// first.
  nlohmann::json waiting(Duration longer_than) const;
  nlohmann::json counters() const;

 private:
  nlohmann::json frozen() const;
  nlohmann::json membership() const;
  nlohmann::json locks(bool all) const;

  Parts parts_;
};

}  // namespace corral
