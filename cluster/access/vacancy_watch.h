/// The device of a cluster's volume, for a program that reads what must stand still and may write nothing. Such a
/// program can leave no sign that would keep nodes out (sole_user.h), so it is the one that gives way: it reads the
/// slots again and again, and once a node or a program that writes has come, every read fails.
///
/// Nodes and such programs claim a slot, and then wait for a heartbeat interval at least before they change anything
/// else. So what was read within that time from the begin of a look that found no claim is as it was. A read that ends
/// later, because the disk is slow or this process stood still, waits for the next look.
///
/// A node leaves its trace in its slot for good. A program puts its slot back as it was, so one that comes and goes
/// between two looks is missed; it takes a process that stands still for as long.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <vector>

#include "base/sync.h"
#include "cluster/area/area.h"
#include "disk/storage_device.h"

namespace corral::cluster {

class VacancyWatch final : public StorageDevice {
 public:
  /// What the gate has found on the volume.
  struct Vacancy {
    std::uint64_t area_offset_bytes = 0;
    std::uint32_t slots = kSlots;  ///< those below this number can be taken
    std::vector<Slot> silent{};    ///< slots in use that no living node writes to, as they were last read
  };
  VacancyWatch(Executor& executor, std::unique_ptr<StorageDevice> device, Vacancy vacancy);

  /// Before anything is read. Errors as of check().
  Task<Result<>> begin();
  /// Waits for a look that begins after this call. EBUSY, with its name, where a node or program has come; the
  /// device's error where the slots could not be read.
  Task<Result<>> check();
  /// Told once, when a node or program has come.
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
  std::vector<FoundSlot> first_;  ///< the slots at the beginning
  Time looked_at_{};              ///< begin of the last look
  Result<> outcome_;              ///< of that look
  std::optional<Error> arrival_;
  Signal looked_;
  Event closing_;
  Scope watching_;
};

}  // namespace corral::cluster
