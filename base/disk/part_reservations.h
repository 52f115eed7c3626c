/// Persistent reservations for a partition or logical volume. Queries combine all underlying disks. Changes must be
/// made on each disk separately (shared_disks()).
#pragma once

#include <functional>
#include <memory>
#include <utility>
#include <vector>

#include "base/disk/dm/underlying_disks.h"
#include "base/disk/reservation.h"
#include "base/disk/shared_disks.h"

namespace corral {

class PartReservations final : public Reservations, public SharedDisks {
 public:
  using Find = std::function<Result<std::vector<UnderlyingDisk>>()>;
  using Open = std::function<Result<SharedDisk>(const UnderlyingDisk&)>;
  PartReservations(Find find, Open open) : find_(std::move(find)), open_(std::move(open)) {}

  Result<std::vector<SharedDisk*>> find() override;
  SharedDisks* shared_disks() override { return this; }
  std::vector<MultipathReservations*> multipaths() override;
  Task<void> close() override;

  /// All of these fail with EOPNOTSUPP.
  Task<Result<>> register_key(ReservationKey, ReservationKey, bool) override { return refuse(); }
  Task<Result<>> register_and_ignore(ReservationKey, bool) override { return refuse(); }
  Task<Result<>> reserve(ReservationKey) override { return refuse(); }
  Task<Result<>> release(ReservationKey) override { return refuse(); }
  Task<Result<>> clear(ReservationKey) override { return refuse(); }
  Task<Result<>> preempt(ReservationKey, ReservationKey) override { return refuse(); }
  Task<Result<>> preempt_and_abort(ReservationKey, ReservationKey) override { return refuse(); }
  Task<Result<>> reset_logical_unit() override { return refuse(); }

  /// The concatenated keys of all disks. A host with a key in this list can write to at least one.
  Task<Result<RegisteredKeys>> read_keys() override;
  /// The reservation of the first disk that has one.
  Task<Result<ReservationState>> read_reservation() override;
  /// The capabilities that all disks have.
  Task<Result<ReservationCapabilities>> report_capabilities() override;

 private:
  static Task<Result<>> refuse();

  Find find_;
  Open open_;
  std::vector<std::pair<UnderlyingDisk, std::unique_ptr<SharedDisk>>> opened_;
};

}  // namespace corral
