/// Fencing by persistent reservations: every node's nexus is registered under its life's key, one of them holds the
/// reservation "write exclusive, registrants only", and a key that is removed takes its node's right to write along
/// (SPC-4 5.13).
///
/// Fencing is PREEMPT AND ABORT, after which nothing of the victim's is on its way. Disks without it (tgt) get PREEMPT
/// and then LOGICAL UNIT RESET, which aborts what all nodes have in flight; the living send theirs again. Where there
/// is neither, or the reset fails, commands taken in earlier may still be executed, so it waits as long as the disk may
/// take for one.
///
/// The reservation ends when its holder unregisters. So a holder that leaves only stops writing; the others remove its
/// key by PREEMPT, which hands the reservation over without a gap (maintain()). The last to leave ends it, whichever
/// key holds it: programs on an unmounted volume have no key. It stays where a fenced life was not seen to end.
///
/// Where the disk has lost all registrations (by a power loss, for instance), members register anew and make the
/// reservation when all are there. A node that finds a reservation but not its own key was fenced. A registration that
/// was long under way may come after others have fenced this life, and let it write again: so nothing of this node's is
/// on its way meanwhile, and nothing goes on unless the node is still certain of its membership afterwards.
#pragma once

#include "base/async/sync.h"
#include "fence/fencing.h"
#include "fence/reserved_disk.h"

namespace corral {

class ReservationFencer final : public cluster::Fencer {
 public:
  /// The reservations and `writes` outlive it; null for a process that writes nothing else to the disk.
  ReservationFencer(Executor& executor, Reservations& reservations, ReservationCapabilities can, WriteGate* writes,
                    cluster::Uuid cluster, Logger log);

  std::uint64_t key_of(Member member) const override { return fencing_key(cluster_, member, FencingWay::reservations); }
  Task<Result<>> admit(Member self) override;
  Task<Result<>> resume(Member self, std::uint64_t key) override;
  /// In place of admit(): the nexus is registered under this key already.
  void act_as(ReservationKey own) { disk_.act_as(own); }
  Task<Result<>> fence(Member victim, std::optional<Duration> silence) override;
  Task<Result<>> verify(Member victim) override;
  Task<Result<>> maintain(Users users) override;
  Sighting sighting(std::uint64_t key, bool) const override { return disk_.sighting(key); }
  Task<Result<>> leave(bool last) override;
  Task<Result<>> leave_in_force() override;

 private:
  /// Unregisters, which ends the reservation if this node holds it.
  Task<Result<>> give_up_key(const RegisteredKeys& keys);

  cluster::Uuid cluster_;
  ReservedDisk disk_;
  Mutex turn_;  ///< what one method read still holds when it acts on it, as far as this node is concerned
};

}  // namespace corral
