/// The claims of one volume that are published on this host, and how. The mount table does not show an access mode, so
/// each claim has a file in the state directory. The driver and the keeper share them.
#pragma once

#include <map>
#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral::csi {

enum class Use : char {
  shared = 's',     ///< any number of nodes may publish the claim
  exclusive = 'x',  ///< only this node may
  unknown = 'i',    ///< it was found mounted without a record, as release 0.2.0 left its claims
};

/// An object holds a lock that excludes the keeper and the driver's other threads.
class PublishedClaims {
 public:
  enum class Wait { no, yes };
  /// Without waiting, it fails with EWOULDBLOCK.
  static Result<PublishedClaims> lock(const std::string& directory, Wait wait);
  PublishedClaims(PublishedClaims&&) = default;
  ~PublishedClaims();

  const FileDescriptor& directory() const { return directory_; }
  /// The key is ClaimId::name.
  const std::map<std::string, Use>& all() const { return uses_; }
  /// Whether the host's pods may be evicted while it is fenced (evictions.h).
  bool is_evictable() const { return is_evictable_; }
  Result<> set_evictable(bool is_evictable);
  /// Whether a claim with this use needs the keeper, and whether that revokes its access before a rejoin.
  bool is_kept(Use use) const { return is_evictable_ || use != Use::shared; }
  bool is_revoked(Use use) const { return is_evictable_ || use == Use::exclusive; }
  bool any_kept() const;
  bool any_revoked() const;
  Result<> set(const std::string& name, Use use);
  Result<> remove(const std::string& name);

 private:
  PublishedClaims() = default;

  FileDescriptor directory_;
  std::map<std::string, Use> uses_;
  bool is_evictable_ = false;
};

}  // namespace corral::csi
