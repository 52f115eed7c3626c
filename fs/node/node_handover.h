/// Brings a mounted node to a moment at which another process can continue it, and continues it in that process.
///
/// At that moment no request is running, the log is empty, and no lock is changing. To the disk, the old process then
/// simply dies. To the other nodes, a connection breaks and comes back. They keep the node's locks meanwhile, so the
/// kernel's caches stay true. See "Upgrades" in docs/internals/HANDOVER.md.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "fs/core/filesystem.h"
#include "fs/node/cluster_node.h"
#include "fs/node/saved_node.h"

namespace corral {

/// The layers above the filesystem.
class HandoverUser {
 public:
  virtual ~HandoverUser() = default;
  /// While paused, they start no new work.
  virtual void set_paused(bool paused) = 0;
  /// An error ends the wait for a moment of rest.
  virtual Result<> check_still_wanted() const { return {}; }
  /// What a pause would not end, or nothing. No pause begins while there is such an obstacle.
  virtual std::string lasting_obstacle() { return {}; }
  /// What is still at work, or nothing.
  virtual std::string obstacle() = 0;
  /// Called at the moment of rest. On success the process must not use the disk or the network again. After an error
  /// the node continues. `node` is empty on a single-node mount.
  virtual Result<> hand_over(std::optional<SavedNode> node) = 0;
};

/// Fails with EBUSY and the obstacle if no such moment comes within `limit`. `node` may be null. It and the filesystem
/// must outlive the call.
Task<Result<>> hand_over_when_at_rest(Filesystem& filesystem, ClusterNode* node, HandoverUser& user, Duration limit);

/// Makes the inherited glocks the filesystem's own, and pins the inodes that were pinned. Call this after the kernel's
/// references are restored, and ClusterNode::end_handover() when the layers above can serve a demotion.
Task<Result<>> claim_inherited_glocks(Filesystem& filesystem, const SavedNode& saved);

}  // namespace corral
