/// One of the disks under a partition or logical volume, with this host's key on it.
///
/// A disk sees a host as one I_T nexus, so all its mounts write under one key (base/disk/host_share.h). Removing that
/// key fences them all. None gets a new key until all have drained their I/O, so no command sent under the old key is
/// ever executed. That includes the I/O of a dead mount's mapped files.
///
/// The reservation outlasts the last mount, because nodes cannot see whether other clusters still need it. A host that
/// leaves stays registered with a special key (left_key()).
#pragma once

#include <functional>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/disk/shared_disks.h"
#include "fence/reserved_disk.h"

namespace corral {

class JoinedDisk {
 public:
  /// The disk and `writes` must outlive this object.
  JoinedDisk(Executor& executor, SharedDisk& disk, ReservationCapabilities can, WriteGate* writes, const Logger& log);

  const SharedDisk& disk() const { return disk_; }
  const std::string& name() const { return disk_.name; }
  ReservedDisk& reserved() { return reserved_; }

  /// Holds the host-wide mutex for changes of the host's key.
  class Entered {
   public:
    explicit Entered(HostShare& share) : share_(share) {}
    Entered(const Entered&) = delete;
    Entered& operator=(const Entered&) = delete;
    ~Entered() { share_.leave(); }

   private:
    HostShare& share_;
  };
  /// Returns null if another local process holds the mutex.
  Result<std::unique_ptr<Entered>> enter();

  /// Requires Entered. Returns the key of this host's other mounts, or 0 if there are none. Fails with EAGAIN if it was
  /// removed and they have not ended yet.
  Task<Result<ReservationKey>> key_of_host();
  /// Requires Entered. Starts writing under the key, and registers it unless the host is registered already.
  Task<Result<>> join(ReservationKey key, bool is_registered);
  /// Requires Entered. Stops writing under the key.
  Task<Result<>> give_up();

  /// Like give_up(), but first removes the keys that belong to no node and appends them to `removed`. Releases the
  /// reservation if no node's key is left.
  Task<Result<>> clear_stale(std::set<ReservationKey>& removed);

  /// Fences the host that writes under the key, including its in-flight commands. A key of 0 means an incarnation that
  /// was fenced before. This host's own key means an earlier incarnation of the same volume, which has ended.
  Task<Result<RegisteredKeys>> fence(ReservationKey victim);
  Task<Result<RegisteredKeys>> check_fenced(ReservationKey victim);
  /// As Fencer::maintain().
  Task<Result<>> maintain(std::vector<std::uint64_t> members, std::function<bool()> certain);

 private:
  Task<Result<ReservationKey>> key_of_other_writers();
  Task<Result<>> register_again(std::function<bool()> certain);

  SharedDisk& disk_;
  ReservedDisk reserved_;
};

}  // namespace corral
