/// A device wrapper for tools that need a quiescent cluster volume but must not write to it. Such a tool cannot claim a
/// slot to lock nodes out (exclusive_claim.h), so it yields instead: it polls the slots, and every read fails once a
/// node or a writing tool has appeared.
///
/// Writers claim a slot and then wait at least one heartbeat interval before they change anything else. A read is
/// therefore valid if it completes within that time of the start of a poll that found no claim. A later read, delayed
/// by a slow disk or a pause, waits for the next poll.
///
/// A node changes its slot permanently, but a tool restores it. A tool that starts and finishes between two polls is
/// therefore missed. That requires this process to be paused for the whole time.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <vector>

#include "base/async/sync.h"
#include "base/disk/storage_device.h"
#include "dlm/cluster/area/area.h"

namespace corral::cluster {

class VacancyWatch final : public StorageDevice {
 public:
  /// What the access check found on the volume.
  struct Vacancy {
    std::uint64_t area_offset_bytes = 0;
    std::uint32_t slots = kSlots;  ///< slots below this number can be claimed
    std::vector<Slot> silent{};    ///< occupied slots without a heartbeat, as last read
  };
  VacancyWatch(Executor& executor, std::unique_ptr<StorageDevice> device, Vacancy vacancy);

  /// Call this before the first read. Fails like check().
  Task<Result<>> begin();
  /// Waits for a poll that starts after this call. Fails with EBUSY and a name if a node or tool has appeared, or with
  /// the device's error if the slots are unreadable.
  Task<Result<>> check();
  /// Called once, when a node or tool appears.
  std::function<void(const Error& reason)> on_arrival;

  const std::string& name() const override { return device_->name(); }
  const DeviceGeometry& geometry() const override { return device_->geometry(); }
  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t, std::span<const WriteSpan>, WriteMode) override { co_return fail(EROFS); }
  Task<Result<>> discard(std::uint64_t, std::uint64_t) override { co_return fail(EROFS); }
  Task<Result<>> flush() override { return device_->flush(); }
  Task<Result<>> refresh_size() override { return device_->refresh_size(); }
  Reservations* reservations() override { return device_->reservations(); }
  LifeLocks* life_locks() override { return device_->life_locks(); }
  void release_claim() override { device_->release_claim(); }
  std::string remark() const override { return device_->remark(); }
  Task<void> close() override;

 private:
  Task<void> watch();
  Task<Result<>> look();
  Task<Result<>> wait_for_look(Time not_before);
  static Error arrival_of(const FoundSlot& found);

  Executor& executor_;
  std::unique_ptr<StorageDevice> device_;
  Vacancy vacancy_;
  ClusterArea area_;
  std::vector<FoundSlot> first_;  ///< the slots at the start
  Time looked_at_{};              ///< start of the last poll
  Result<> outcome_;              ///< result of that poll
  std::optional<Error> arrival_;
  Signal looked_;
  Event closing_;
  Scope watching_;
};

}  // namespace corral::cluster
