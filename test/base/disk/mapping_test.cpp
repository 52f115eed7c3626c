// Tests which changes to a logical volume's table are detected, on one host and between hosts.
#include <cstring>

#include "base/disk/completion_hook.h"
#include "base/disk/dm/mapping_guard.h"
#include "base/disk/dm/volume_mapping.h"
#include "base/memory/aligned_buffer.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"
#include "test/support/simulated_device.h"

namespace corral::test {
namespace {

MapTable usual_table() {
  return {{1024, "linear", "8:16 2048"}, {1024, "striped", "2 128 8:16 8192 8:32 2048"}};
}

struct GuardedVolume {
  GuardedVolume() {
    guard.watch(live, [this]() -> Result<MapTable> {
      ++reads;
      return reads == changes_at_read ? live = later : live;
    });
  }
  int write() {
    const Result<> done = run_to_end(clock, executor, guard.write(0, block.span(), WriteMode::cached));
    return done ? 0 : done.error().code();
  }
  MapTable live = usual_table();
  MapTable later;
  int reads = 0;
  int changes_at_read = 0;
  ManualClock clock;
  Executor executor{clock};
  SimulatedDisk disk{DiskImage(1 << 20)};
  SimulatedDevice device{executor, disk, 1};
  MappingGuard guard{device};
  AlignedBuffer block{4096};
};

TEST_CASE_METHOD(GuardedVolume, "a table that grows or is split keeps every sector in its place") {
  live[1].sectors = 2048;
  CHECK(write() == 0);
  live.push_back({512, "linear", "8:48 2048"});
  CHECK(write() == 0);
  live = {{24, "linear", "8:16 2048"},
          {1000, "linear", "8:16 2072"},
          {1024, "striped", "2 128 8:16 8192 8:32 2048"},
          {1024, "striped", "2 128 8:16 8704 8:32 2560"},
          live[2]};
  CHECK(write() == 0);
  live.back().parameters = "8:48 4096";
  CHECK(write() == ESTALE);
}

TEST_CASE_METHOD(GuardedVolume, "no write is sent through a table that has moved, dropped or redirected a sector") {
  live = GENERATE(MapTable{{1024, "linear", "253:7 0"}, usual_table()[1]}, MapTable{usual_table()[0]},
                  MapTable{usual_table()[0], {1024, "striped", "2 256 8:16 8192 8:32 2048"}},
                  MapTable{{2048, "snapshot-origin"}}, MapTable{});
  CHECK(write() == ESTALE);
  live = usual_table();
  CHECK(write() == ESTALE);
  CHECK(device.counters().writes == 0);
  CHECK_FALSE(run_to_end(clock, executor, guard.read(0, block.span())));
  CHECK_FALSE(run_to_end(clock, executor, guard.flush()));
}

TEST_CASE_METHOD(GuardedVolume, "a write during which the table changes is not acknowledged") {
  later = {{2048, "linear", "253:7 0"}};
  changes_at_read = 2;
  CHECK(write() == ESTALE);
  CHECK(device.counters().writes == 1);
}

TEST_CASE_METHOD(GuardedVolume, "an I/O thread replies only if the table is unchanged") {
  struct Threads final : ForwardingDevice {
    explicit Threads(Device& below) : ForwardingDevice(below) {}
    Task<Result<>> carry(Transfer transfer) override {
      transfer.completion_hook->prepare();
      transfer.completion_hook->run();
      co_return Result<>{};
    }
  } threads(device);
  struct Reply final : CompletionHook {
    void prepare() override {}
    void run() override { ++sent; }
    int sent = 0;
  } reply;
  MappingGuard threaded(threads);
  threaded.watch(live, [this]() -> Result<MapTable> { return live; });
  const Transfer transfer{.memory = block.span(), .completion_hook = &reply};
  CHECK(run_to_end(clock, executor, threaded.carry(transfer)));
  live = {{2048, "linear", "253:7 0"}};
  CHECK_FALSE(run_to_end(clock, executor, threaded.carry(transfer)));
  live = usual_table();
  CHECK_FALSE(run_to_end(clock, executor, threaded.carry(transfer)));
  CHECK(reply.sent == 1);
}

TEST_CASE("hosts compare mappings by physical volumes, not by device numbers") {
  const VolumeMapping one{{{2048, "linear", "8:16 2048"}}, {{"8:16", "first"}}};
  const VolumeMapping extended{{{4096, "linear", "253:0 2048"}}, {{"253:0", "first"}}};
  const VolumeMapping moved{one.table, {{"8:16", "second"}}};
  CHECK(one.digest(1 << 20) == extended.digest(1 << 20));
  CHECK(one.digest(2 << 20) != extended.digest(2 << 20));
  CHECK(one.digest(1 << 20) != moved.digest(1 << 20));
}

TEST_CASE("the UUID of a physical volume is read from its label") {
  AlignedBuffer sectors(4096);
  CHECK(physical_volume_uuid(sectors.span()).empty());
  const std::string label = "LABELONE................LVM2 001J6mWePk5BHVtkhMQPHhebABWbKsZ8nYD";
  std::ranges::copy(std::as_bytes(std::span(label)), sectors.span().begin() + 512);
  CHECK(physical_volume_uuid(sectors.span()) == "J6mWePk5BHVtkhMQPHhebABWbKsZ8nYD");
  CHECK(physical_volume_uuid(sectors.span().first(600)).empty());
}

}  // namespace
}  // namespace corral::test
