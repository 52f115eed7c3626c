/// One disk that only its registrants may write to: the steps that ways of fencing by reservations are made of.
///
/// Each nexus is registered under its life's key, one of them holds the reservation "write exclusive, registrants
/// only", and a key that is removed takes its nexus's right to write along (SPC-4 5.13).
#pragma once

#include <cstdint>
#include <functional>
#include <set>
#include <vector>

#include "base/log.h"
#include "disk/reservation.h"
#include "disk/write_gate.h"

namespace corral {

class ReservedDisk {
 public:
  /// The reservations and `writes` outlive it; null for a process that writes nothing else to the disk.
  ReservedDisk(Executor& executor, Reservations& reservations, ReservationCapabilities can, WriteGate* writes,
               Logger log);

  Reservations& reservations() { return reservations_; }
  const Logger& log() const { return log_; }
  bool persist() const { return can_.persist_through_power_loss; }
  /// The key under which this nexus is registered; 0: under none.
  ReservationKey own() const { return own_; }
  void act_as(ReservationKey own) { own_ = own; }

  /// Registers this nexus under a new life's key, in place of any other.
  Task<Result<>> register_own(ReservationKey key);
  /// Where the disk had neither reservation nor keys when it was last asked. EBADE where `certain` turns false.
  Task<Result<>> register_again(std::function<bool()> certain);
  Task<Result<>> reserve_if_free();
  /// To be called now and then: where the disk has lost its registrations, has this nexus registered anew, and reserves
  /// the disk when all members are registered. Returns what reservation there was. EBADE: this nexus was fenced.
  Task<Result<ReservationState>> keep_in_force(const std::vector<std::uint64_t>& members,
                                               std::function<Task<Result<>>()> register_anew);
  /// Success means that the key is gone. True for `aborted` if nothing of the victim's can be under way any more.
  Task<Result<>> remove_key(ReservationKey victim, bool& aborted);
  /// Returns when nothing that any node has sent until now is under way, as far as the disk can be made to say so.
  Task<Result<>> settle_in_flight();
  /// Removes the key, and makes sure that nothing of its nexus is under way.
  Task<Result<RegisteredKeys>> fence(ReservationKey victim);
  /// That the key is gone, this nexus's is there, and the disk is reserved.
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
};

}  // namespace corral
