/// Keeps a ReadWriteOnce or ReadWriteOncePod claim on one node.
///
/// The node holds a write lock on a byte of kubernetes/lock from before the claim's first mount until its last mount is
/// gone. The lock manager frees the lock of a dead node, and the keeper (keeper.h) stops the pods of a fenced one.
///
/// The claim's owner file names the last node that has had the lock. After a rejoin, the pods get the claim back only
/// if that is still this node. While the claim is in use the file also has the node's incarnation, which keeps other
/// nodes out even if somebody kills the keeper.
///
/// A claim that release 0.2.0 has published gets a read lock. It disturbs no node that has the claim already, and no
/// ReadWriteMany claim, but it keeps a ReadWriteOnce claim from starting on a further node.
#pragma once

#include <functional>
#include <mutex>
#include <set>
#include <string>

#include "csi/shared_volume.h"

namespace corral::csi {

/// One object for each volume. Any thread may call it. Claims are named by ClaimId::name.
class Ownership {
 public:
  explicit Ownership(SharedVolume& volume) : volume_(volume) {}

  /// Calls `bind` to mount the claim. An exclusive claim that another node has gives FAILED_PRECONDITION instead.
  Result<> publish(const std::string& name, bool exclusive, const std::function<Result<>()>& bind);

  /// Makes the locks agree with the mount table: releases unused claims, and locks again after a rejoin. It does
  /// nothing unless the volume is mounted and serving.
  Result<> reconcile();

  /// Whether a claim for one node is known to be in use on another too. This never hangs.
  bool is_contested(const std::string& name) const;

 private:
  class Pass;
  /// Returns whether that is news.
  bool set_contested(const std::string& name, bool contested);

  SharedVolume& volume_;
  std::mutex passing_;
  std::uint64_t keeper_ = 0;      ///< the identity of the keeper for which `locked_` is true
  std::set<std::string> locked_;  ///< these claims need no more work
  mutable std::mutex contested_mutex_;
  std::set<std::string> contested_;
};

constexpr const char* kContestedAdvice =
    "stop its pods on all nodes but one, or add the mount option multinode to its persistent volume";

}  // namespace corral::csi
