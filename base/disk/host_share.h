/// Coordinates the processes of one host that use several volumes on one disk. The disk sees the host as one I_T nexus
/// with one key, whichever process registers it, so concurrent mounts share that key. After the key is removed, no
/// mount may register a new one until all have drained their I/O. Otherwise a fenced mount could write again.
///
/// The kernel clears a process's marks when the process exits.
#pragma once

#include "base/disk/reservation.h"
#include "base/result.h"

namespace corral {

class HostShare {
 public:
  virtual ~HostShare() = default;

  /// Tries to take the host-wide mutex for key changes, which leave() releases. Returns false if another process holds
  /// it.
  virtual Result<bool> enter() = 0;
  virtual void leave() = 0;

  /// The key under which other local processes write, or wrote until it was removed. Returns 0 if there are none.
  virtual Result<ReservationKey> key_of_others() = 0;
  /// Marks this process as a writer under the key. 0 clears the mark.
  virtual Result<> write_under(ReservationKey key) = 0;
};

}  // namespace corral
