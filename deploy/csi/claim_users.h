/// The nodes that have published a claim, in any access mode. Each has an empty file beside the claim's owner file.
///
/// A file counts while a node of that name is a member of the cluster. Unlike a lock it needs no process, and is valid
/// again after a rejoin, as the pods of a ReadWriteMany claim are.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "deploy/csi/claims.h"
#include "deploy/csi/published_claims.h"

namespace corral::csi {

/// An object serves one request, and must not outlive its arguments.
class ClaimUsers {
 public:
  enum class Kind : std::uint8_t {
    any,
    sole,  ///< the node's pod has a static volume as ReadWriteOncePod
  };

  /// `name` is a ClaimId::name.
  ClaimUsers(const SharedVolume& volume, const Claims& claims, std::string name)
      : volume_(volume), claims_(claims), name_(std::move(name)) {}

  /// Adds this node durably. Returns false on a full volume, where pods must still start. Fails with ABORTED or
  /// NOT_FOUND if the claim is being deleted or is gone.
  Result<bool> add(Kind kind) const;
  /// Removes this node.
  Result<> remove() const;
  /// The names that the nodes have in the cluster.
  Result<std::vector<std::string>> list(Kind kind) const;
  /// Fails with FAILED_PRECONDITION if the claim has a user. Otherwise it gets none while the lock is held.
  Result<ClaimLock> lock_unused() const;

 private:
  bool is_static() const { return name_.starts_with('/'); }
  std::string prefix(Kind kind) const;
  std::string file_of(Kind kind, const std::string& node) const { return prefix(kind) + file_name_for(node); }
  /// It is not the claim's own lock, so pods can start during an expansion.
  std::string lock_name() const { return file_name_for(name_) + "/users"; }

  const SharedVolume& volume_;
  const Claims& claims_;
  std::string name_;
};

/// Removes this node from the claims that it has not published. A reinstalled host does not know which it had.
Result<> remove_stale_uses(const SharedVolume& volume, const PublishedClaims& published);

}  // namespace corral::csi
