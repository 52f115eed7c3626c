/// Keeps a ReadWriteOnce or ReadWriteOncePod claim on one node.
///
/// The node holds a write lock on a byte of kubernetes/lock from before the claim's first mount until its last mount is
/// gone. The lock manager frees the lock of a dead node, and the keeper (keeper.h) stops the pods of a fenced one.
///
/// The claim's owner file names the last node that has had the lock. After a rejoin, the pods get the claim back only
/// if that is still this node. While the claim is in use the file also has the node's incarnation, which keeps other
/// nodes out even if somebody kills the keeper.
///
/// If the node's pods may be evicted (evictions.h), the keeper stops those of all claims. Each gets its claim back
/// after the rejoin, unless it is on record as evicted.
///
/// A claim whose access mode is unknown (Use::unknown) gets no lock, and no further pod on this node.
#pragma once

#include <functional>
#include <mutex>
#include <set>
#include <string>

#include "deploy/csi/shared_volume.h"

namespace corral::csi {

struct Publication {
  std::string name;  ///< a ClaimId::name
  std::string target;
  bool one_node = false;
  bool one_target = false;
};

/// One object for each volume. Any thread may call it. Claims are named by ClaimId::name.
class Ownership {
 public:
  /// `is_evictable` is the driver's option. The keeper has none, and follows the host's record.
  explicit Ownership(SharedVolume& volume, std::optional<bool> is_evictable = std::nullopt)
      : volume_(volume), is_evictable_(is_evictable) {}

  /// Calls `bind` to mount the claim. A conflict with the claim's other users gives FAILED_PRECONDITION instead.
  Result<> publish(const Publication& wanted, const std::function<Result<>()>& bind);

  /// Makes the locks agree with the mount table: releases unused claims, and locks again after a rejoin.
  Result<> settle();
  /// Calls settle() if the mount is serving. If it waits for a keeper that was killed, this does the keeper's work.
  Result<> reconcile();

 private:
  class Pass;

  SharedVolume& volume_;
  const std::optional<bool> is_evictable_;
  std::mutex passing_;
  std::optional<dev_t> enabled_on_;  ///< the mount through which this driver has enabled evictions
  std::uint64_t keeper_ = 0;         ///< the identity of the keeper for which `locked_` is true
  std::set<std::string> locked_;     ///< these claims need no more work
  std::set<std::string> listed_;     ///< this node is among the ClaimUsers of these claims
  std::set<std::string> moved_;      ///< the log has said that these claims have moved
  std::set<std::string> unknown_;    ///< the log has said that the use of these claims is unknown
};

}  // namespace corral::csi
