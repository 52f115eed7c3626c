/// corral-keeper: a process of the host that keeps a mount's claim locks (ownership.h) while the driver is restarted.
///
/// The locks belong to one open file description. A fenced mount does not rejoin until that is closed (invariant 13),
/// and the keeper closes it only after it has revoked all access to the exclusive claims. A killed keeper closes it too
/// early, so the mount also has a rejoin hold (fs/control/mount_holds.h) while a pod can reach such a claim. On a node
/// whose pods may be evicted, every claim is treated so.
///
/// lockholders=kill would kill a process that has the file open, and rejoin too early. The description is therefore
/// parked in the queue of a socket (SCM_RIGHTS in unix(7)), where it is in no descriptor table. The keeper only holds
/// that socket, and does not touch the volume meanwhile. The driver borrows the description to lock and unlock.
#pragma once

#include <optional>
#include <string>

#include "base/process/descriptor_message.h"
#include "deploy/csi/published_claims.h"
#include "deploy/csi/shared_volume.h"

namespace corral::csi {

using OneDescriptor = DescriptorMessage<char, 1>;

/// The driver's end. An object keeps the locks too, so it must not outlive the PublishedClaims.
class Keeper {
 public:
  /// Finds the keeper of the mount with this device number.
  static Result<std::optional<Keeper>> find(const PublishedClaims& published, dev_t device, const Logger& log);
  static Result<Keeper> start(const SharedVolume& volume, dev_t device, const FileDescriptor& locks);
  /// `directory` is that of the PublishedClaims.
  static std::string socket_path(const FileDescriptor& directory, dev_t device);

  /// Differs between any two keepers.
  std::uint64_t identity() const;
  Result<FileDescriptor> borrow() const;
  /// Closes the description, after which the process exits.
  void dismiss(const PublishedClaims& published, dev_t device) const;
  /// Passes the description on to a new process, which runs the installed program.
  Result<Keeper> replace(const SharedVolume& volume, dev_t device) const;

 private:
  void take_description() const;
  explicit Keeper(FileDescriptor queue) : queue_(std::move(queue)) {}
  FileDescriptor queue_;
};

/// Call this before a pod can reach a claim that is to be revoked. The caller has a Keeper, so the mount has not
/// rejoined yet.
Result<> hold_rejoin(dev_t device);
/// Revokes all access to those claims (PublishedClaims::is_revoked()), and then releases the hold.
Result<> allow_rejoin(const PublishedClaims& published, dev_t device, const Logger& log);

}  // namespace corral::csi
