/// corral-keeper: a process of the host that keeps a mount's claim locks (ownership.h) while the driver is restarted.
///
/// The locks belong to one open file description. A fenced mount does not rejoin until that is closed (invariant 13),
/// and the keeper closes it only after it has revoked all access to the locked claims. So no pod writes without a lock.
///
/// lockholders=kill would kill a process that has the file open, and rejoin too early. The description is therefore
/// parked in the queue of a socket (SCM_RIGHTS in unix(7)), where it is in no descriptor table. The keeper only holds
/// that socket, and never touches the volume. The driver borrows the description to lock and unlock.
#pragma once

#include <optional>
#include <span>
#include <string>

#include "csi/host.h"
#include "csi/published_claims.h"

namespace corral::csi {

/// The driver's end. An object keeps the locks too, so it must not outlive the PublishedClaims.
class Keeper {
 public:
  /// Finds the keeper of the mount with this device number.
  static Result<std::optional<Keeper>> find(const PublishedClaims& published, dev_t device);
  /// `directory` is that of `published`.
  static Result<Keeper> start(const Host& host, const std::string& directory, dev_t device,
                              const FileDescriptor& locks);

  /// Differs between any two keepers.
  std::uint64_t identity() const;
  Result<FileDescriptor> borrow() const;
  /// Closes the description, after which the process exits.
  void dismiss(const PublishedClaims& published, dev_t device) const;

 private:
  explicit Keeper(FileDescriptor queue) : queue_(std::move(queue)) {}
  FileDescriptor queue_;
};

/// `corral-keeper keep DIRECTORY DEVICE DESCRIPTOR`. It returns in the parent when the daemon is listening.
Result<> run_keeper(std::span<const std::string> arguments);

}  // namespace corral::csi
