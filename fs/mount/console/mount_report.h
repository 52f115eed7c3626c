/// What a running mount tells of itself through its control socket: which node of the cluster it is, which locks are
/// waited for, and what it has done so far. It answers from memory alone: nothing here waits, or asks another node.
///
///     status     the mount, its membership, whether it has withdrawn, and why, and which processes wait
///     locks      the lock manager's resources that are waited for (with "all": all that this node knows), and the
///                glocks of this mount that are on their way
///     counters   requests by kind with their latencies, and the work of glocks, locks, journal and cache, since the
///                mount began
///     lease      how long the node may still rely on its locks (subleases.h)
#pragma once

#include <string>
#include <vector>

#include "base/disk/multipath/path_gate.h"
#include "base/result.h"
#include "fs/control/reports/counters.h"
#include "fs/control/reports/locks.h"
#include "fs/core/filesystem.h"
#include "fs/fuse/front.h"
#include "fs/node/cluster_node.h"

namespace corral {

class WaitReasons;

std::vector<reports::PoorLink> describe_links(const std::vector<cluster::PoorLink>& links);

/// How the sentence about a waiting process continues: ", for inode 22: behind node b". May be empty.
std::string describe_awaited(const reports::WaitingProcess& waiting);

class MountReport {
 public:
  /// What there is to tell of; all outlives the report. No node: a lock_nolock mount.
  struct Parts {
    std::string device;
    std::string directory;
    Filesystem& filesystem;
    const Front& front;
    const ClusterNode* node = nullptr;
    PathGate* paths = nullptr;
    int listener = -1;  ///< the node's listening socket
  };
  explicit MountReport(Parts parts) : parts_(std::move(parts)) {}

  reports::Status status() const;
  reports::Locks locks(bool all) const;
  Result<nlohmann::json> lease() const;
  /// The processes that wait for other nodes, a freeze or a lock for longer than that: each once, with its oldest
  /// request and the reason as far as it is known. The longest first.
  std::vector<reports::WaitingProcess> waiting(Duration longer_than) const;
  /// So many of them are named at a time.
  static constexpr std::size_t kMostWaiting = 10;
  reports::Counters counters() const;

 private:
  std::optional<reports::Freeze> frozen() const;
  std::vector<std::string> stalls() const;
  std::string reason_for(std::uint32_t opcode, const std::string& awaited, const WaitReasons& reasons) const;
  reports::Node membership() const;

  Parts parts_;
};

}  // namespace corral
