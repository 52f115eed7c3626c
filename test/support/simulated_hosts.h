/// Hosts that share simulated disks, each through one I_T nexus, for several volumes.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/disk/part_reservations.h"
#include "fence/part_fencer.h"
#include "test/support/simulated_device.h"
#include "test/support/simulated_volume.h"

namespace corral::test {

/// A host kernel's record of its processes' marks on one disk.
struct HostMarks {
  const void* entered = nullptr;
  std::map<const void*, ReservationKey> keys;
};

class SimulatedHostShare final : public HostShare {
 public:
  explicit SimulatedHostShare(HostMarks& marks) : marks_(marks) {}
  ~SimulatedHostShare() override {
    leave();
    marks_.keys.erase(this);
  }
  Result<bool> enter() override {
    if (marks_.entered == nullptr) marks_.entered = this;
    return marks_.entered == this;
  }
  void leave() override {
    if (marks_.entered == this) marks_.entered = nullptr;
  }
  Result<ReservationKey> key_of_others() override {
    for (const auto& [process, key] : marks_.keys)
      if (process != this) return key;
    return ReservationKey();
  }
  Result<> write_under(ReservationKey key) override {
    marks_.keys.erase(this);
    if (key) marks_.keys[this] = key;
    return {};
  }

 private:
  HostMarks& marks_;
};

/// A cluster volume. Its slots are stored in a separate area that never fails.
struct PartVolume {
  PartVolume(Executor& executor, std::uint8_t number, std::vector<std::size_t> on)
      : cluster{0, 0, 0, 0, 0, 0, 0, number}, disks(std::move(on)), device(executor, disk, number) {}
  cluster::Uuid cluster;
  std::vector<std::size_t> disks;  ///< its underlying disks
  SimulatedDisk disk{DiskImage(1 << 20)};
  SimulatedDevice device;
  cluster::ClusterArea area{device, 0};
};

struct SimulatedHosts {
  struct Host {
    std::vector<std::unique_ptr<SimulatedDevice>> devices;
    std::vector<std::unique_ptr<HostMarks>> marks;
    std::function<Task<Result<>>()> stop_mapped_writers;
  };

  SimulatedHosts(std::size_t host_count, std::size_t disk_count, ReservationTable::Features features = {},
                 std::uint64_t seed = 1) {
    using namespace std::chrono_literals;
    SimulatedDeviceOptions options;
    options.reservation_latency = {.least = 1ms, .most = 20ms};
    options.write_latency = {.least = 1ms, .most = 5ms};
    for (std::size_t i = 0; i < disk_count; ++i) {
      disks.push_back(std::make_unique<SimulatedDisk>(DiskImage(1 << 20)));
      disks.back()->reservations().set_features(features);
    }
    for (std::size_t i = 0; i < host_count; ++i) {
      Host& host = hosts.emplace_back();
      for (const auto& disk : disks) {
        host.devices.push_back(std::make_unique<SimulatedDevice>(executor, *disk, ++seed, options));
        host.marks.push_back(std::make_unique<HostMarks>());
      }
    }
  }
  template <class T>
  T run(Task<T> task) {
    return run_to_end(clock, executor, std::move(task));
  }

  ManualClock clock;
  Executor executor{clock};
  LineSink log;
  std::vector<std::unique_ptr<SimulatedDisk>> disks;
  std::vector<Host> hosts;
};

/// One incarnation of a node: a process that has the device open until it is destroyed.
struct PartIncarnation {
  PartIncarnation(SimulatedHosts& all, PartVolume& on, std::size_t at, std::uint64_t incarnation)
      : world(all),
        volume(on),
        host(at),
        self{NodeId(static_cast<std::uint32_t>(at)), Incarnation(incarnation)},
        reservations([this] { return beneath(); }, [this](const UnderlyingDisk& disk) { return open(disk); }),
        fencer(all.executor, reservations, on.area, nullptr, on.cluster, Logger(all.log)) {}

  Result<std::vector<UnderlyingDisk>> beneath() const {
    std::vector<UnderlyingDisk> found;
    for (const std::size_t disk : volume.disks)
      found.push_back({.identity = fmt::format("{}", disk), .name = fmt::format("disk-{}", disk), .paths = {}});
    return found;
  }
  Result<SharedDisk> open(const UnderlyingDisk& disk) {
    const std::size_t number = std::stoul(disk.identity);
    SimulatedDevice& device = *world.hosts[host].devices[number];
    return SharedDisk{.identity = disk.identity,
                      .name = disk.name,
                      .reservations = std::make_unique<SimulatedReservations>(device, device.nexus()),
                      .share = std::make_unique<SimulatedHostShare>(*world.hosts[host].marks[number]),
                      .stop_mapped_writers = world.hosts[host].stop_mapped_writers};
  }
  cluster::Slot slot() const {
    return {.id = self.node,
            .cluster = volume.cluster,
            .state = cluster::SlotState::member,
            .incarnation = self.incarnation,
            .key = fencer.key_of(self),
            .name = fmt::format("node-{}", host)};
  }
  /// Registers like a joining node.
  Task<Result<>> start() {
    CO_TRY_VOID(co_await fencer.admit(self));
    co_return co_await volume.area.write_slot(slot());
  }
  /// Writes to one of its disks. Returns 0 or the error.
  Task<int> write(std::size_t disk) {
    const Result<> done = co_await world.hosts[host].devices[disk]->write(0, block.span(), WriteMode::cached);
    co_return done ? 0 : done.error().code();
  }
  ReservationKey key() const { return ReservationKey(fencer.key_of(self)); }

  SimulatedHosts& world;
  PartVolume& volume;
  std::size_t host;
  Member self;
  AlignedBuffer block{4096};
  PartReservations reservations;
  PartFencer fencer;
};

}  // namespace corral::test
