#include "journal/block_cache.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"
#include "test/support/simulated_device.h"

namespace corral {
namespace {
Task<void> prefetch_one_block(BlockCache& cache, BlockOwner& owner) {
  static_cast<void>(co_await cache.read(
      owner, BlockNo(7), [](std::span<const std::byte>, BlockNo, const ondisk::Geometry&) { return Result<>{}; }));
}

TEST_CASE("a block's buffer outlives a reader that is destroyed during the read") {
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk(DiskImage(1 << 20));
  SimulatedDevice device(executor, disk, 1, SimulatedDeviceOptions::realistic());
  const ondisk::Geometry geometry(4096);
  BlockOwner owner;
  BlockCache cache(executor, device, geometry, 1 << 20);
  Scope(executor).spawn(prefetch_one_block(cache, owner));
  REQUIRE(device.in_flight() == 1);
  clock.run_until(executor, [&device] { return device.in_flight() == 0; });
  executor.run_ready();
  CHECK(device.counters().abandoned == 0);
  CHECK(cache.find(owner, BlockNo(7)) != nullptr);
}
}  // namespace
}  // namespace corral
