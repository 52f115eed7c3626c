/// Persistent reservations of a device that is a part of one or several disks. What is asked of them is answered for
/// all disks together; to change something each of them is to be addressed by itself (shared_disks()).
#pragma once

#include <functional>
#include <memory>
#include <utility>
#include <vector>

#include "disk/dm/disks_beneath.h"
#include "disk/reservation.h"
#include "disk/shared_disks.h"

namespace corral {

class PartReservations final : public Reservations, public SharedDisks {
 public:
  using Find = std::function<Result<std::vector<DiskBeneath>>()>;
  using Open = std::function<Result<SharedDisk>(const DiskBeneath&)>;
  PartReservations(Find find, Open open) : find_(std::move(find)), open_(std::move(open)) {}

  Result<std::vector<SharedDisk*>> find() override;
  SharedDisks* shared_disks() override { return this; }
  std::vector<MultipathReservations*> multipaths() override;
  Task<void> close() override;

  /// EOPNOTSUPP, all of them.
  Task<Result<>> register_key(ReservationKey, ReservationKey, bool) override { return refuse(); }
  Task<Result<>> register_and_ignore(ReservationKey, bool) override { return refuse(); }
  Task<Result<>> reserve(ReservationKey) override { return refuse(); }
  Task<Result<>> release(ReservationKey) override { return refuse(); }
  Task<Result<>> clear(ReservationKey) override { return refuse(); }
  Task<Result<>> preempt(ReservationKey, ReservationKey) override { return refuse(); }
  Task<Result<>> preempt_and_abort(ReservationKey, ReservationKey) override { return refuse(); }
  Task<Result<>> reset_logical_unit() override { return refuse(); }

  /// The keys of every disk, one after the other: a host whose key is among them can write somewhere.
  Task<Result<RegisteredKeys>> read_keys() override;
  /// That of the first disk that has one.
  Task<Result<ReservationState>> read_reservation() override;
  /// What all can do.
  Task<Result<ReservationCapabilities>> report_capabilities() override;

 private:
  static Task<Result<>> refuse();

  Find find_;
  Open open_;
  std::vector<std::pair<DiskBeneath, std::unique_ptr<SharedDisk>>> opened_;
};

}  // namespace corral
