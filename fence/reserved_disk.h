/// The building blocks of reservation fencing on one disk.
///
/// Each I_T nexus is registered with its incarnation's key, and one of them holds a "write exclusive, registrants only"
/// reservation. Removing a key revokes the write access of its nexus (SPC-4 5.13).
#pragma once

#include <cstdint>
#include <functional>
#include <set>
#include <vector>

#include "base/disk/reservation.h"
#include "base/disk/write_gate.h"
#include "base/log.h"
#include "dlm/cluster/fencer.h"

namespace corral {

class ReservedDisk {
 public:
  /// The reservations and `writes` must outlive this object. `writes` is null for a process that does no other writes.
  ReservedDisk(Executor& executor, Reservations& reservations, ReservationCapabilities can, WriteGate* writes,
               Logger log);

  Reservations& reservations() { return reservations_; }
  const Logger& log() const { return log_; }
  bool persist() const { return can_.persist_through_power_loss; }
  /// This nexus's registered key, or 0.
  ReservationKey own() const { return own_; }
  void act_as(ReservationKey own) { own_ = own; }

  /// Registers this nexus with a new incarnation's key, replacing any other.
  Task<Result<>> register_own(ReservationKey key);
  /// Registers again after a query found neither a reservation nor keys. Fails with EBADE if `certain` turns false.
  Task<Result<>> register_again(std::function<bool()> certain);
  Task<Result<>> reserve_if_free();
  /// Call this periodically. If the disk has lost its registrations, it registers this nexus again, and reserves the
  /// disk once all members have. Returns the reservation that it found, or EBADE if this nexus was fenced.
  Task<Result<ReservationState>> keep_in_force(const std::vector<std::uint64_t>& members,
                                               std::function<Task<Result<>>()> reregister);
  /// What keep_in_force() last found.
  cluster::Fencer::Sighting sighting(std::uint64_t key) const;
  /// On success the key is gone. Returns true if the victim has no command in flight any more.
  Task<Result<bool>> remove_key(ReservationKey victim);
  /// Returns when all commands that any node has sent so far are complete or aborted, as far as the disk can confirm.
  Task<Result<>> settle_in_flight();
  /// Removes the key, and makes sure that its nexus has no command in flight.
  Task<Result<RegisteredKeys>> fence(ReservationKey victim);
  /// Verifies that the key is gone, that this nexus is registered, and that the disk is reserved.
  Task<Result<RegisteredKeys>> check_fenced(ReservationKey victim);
  std::unexpected<Error> own_key_lost() const;

 private:
  Task<Error> why_unregistered();

  Executor& executor_;
  Reservations& reservations_;
  ReservationCapabilities can_;
  WriteGate* writes_;
  Logger log_;
  ReservationKey own_{};
  std::set<ReservationKey> fenced_;  ///< by this node
  RegisteredKeys last_keys_;
  bool last_reserved_ = false;
};

}  // namespace corral
