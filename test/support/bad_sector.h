/// A sector of a simulated disk that cannot be read until it is written, as on a real disk.
#pragma once

#include <utility>
#include <vector>

#include "test/support/simulated_device.h"

namespace corral::test {

/// It is the disk's watcher while it exists. The disk and the devices outlive it.
class BadSector final : public DiskWatcher {
 public:
  BadSector(SimulatedDisk& disk, const std::vector<SimulatedDevice*>& devices, std::uint64_t offset_bytes)
      : disk_(disk), offset_bytes_(offset_bytes) {
    for (SimulatedDevice* device : devices)
      faults_.emplace_back(device, device->add_fault({.operations = SimulatedFault::reads,
                                                      .begin_bytes = offset_bytes,
                                                      .end_bytes = offset_bytes + 1}));
    disk_.set_watcher(this);
  }
  ~BadSector() override { disk_.set_watcher(nullptr); }

  bool healed() const { return faults_.empty(); }

 private:
  void disk_event(const DiskEvent& event) override {
    const DiskOperation& done = *event.operation;
    if (event.kind != DiskEvent::Kind::end || done.kind != DiskOperation::Kind::write) return;
    if (offset_bytes_ < done.offset_bytes || offset_bytes_ >= done.offset_bytes + done.length_bytes) return;
    for (const auto& [device, fault] : std::exchange(faults_, {}))
      device->remove_fault(fault);
  }
  void disk_read(std::uint64_t, std::uint64_t, NexusId) override {}
  void reservations_changed(NexusId) override {}

  SimulatedDisk& disk_;
  std::uint64_t offset_bytes_;
  std::vector<std::pair<SimulatedDevice*, std::uint64_t>> faults_;
};

}  // namespace corral::test
