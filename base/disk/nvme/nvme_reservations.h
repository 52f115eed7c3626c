/// Reservations of an NVMe namespace. NVMe has one registration per host, whatever its paths, and no unit attentions.
#pragma once

#include <memory>
#include <vector>

#include "base/async/sync.h"
#include "base/disk/nvme/nvme.h"
#include "base/disk/reservation.h"
#include "base/disk/reservation_format.h"

namespace corral {

class NvmeReservations final : public Reservations {
 public:
  NvmeReservations(Executor& executor, std::unique_ptr<nvme::Transport> transport);

  Task<Result<>> register_key(ReservationKey old_key, ReservationKey new_key, bool persist) override;
  Task<Result<>> register_and_ignore(ReservationKey new_key, bool persist) override;
  Task<Result<>> reserve(ReservationKey own_key) override;
  Task<Result<>> release(ReservationKey own_key) override;
  Task<Result<>> clear(ReservationKey own_key) override;
  Task<Result<>> preempt(ReservationKey own_key, ReservationKey victim) override;
  Task<Result<>> preempt_and_abort(ReservationKey own_key, ReservationKey victim) override;
  Task<Result<RegisteredKeys>> read_keys() override;
  Task<Result<ReservationState>> read_reservation() override;
  Task<Result<ReservationCapabilities>> report_capabilities() override;
  /// NVMe has no such reset of a namespace alone: EOPNOTSUPP.
  Task<Result<>> reset_logical_unit() override;

 private:
  Task<Result<>> change(nvme::Command command, ReservationKey own_key, ReservationKey other);
  /// Asks again where the way to the controller is broken for a moment.
  Task<Result<nvme::Status>> ask(nvme::Command command, std::span<std::byte> into);
  Task<Result<reservation_format::NvmeReport>> report();
  std::unexpected<Error> refused(const nvme::Command& command, nvme::Status status) const;

  Executor& executor_;
  std::unique_ptr<nvme::Transport> transport_;
  Mutex turn_;
  bool extended_ = true;  ///< the form of reports that the controller gives
};

}  // namespace corral
