// Serial round trips to the disk. Every command takes the same virtual time, so a duration counts them.
#include "base/sanitizers.h"
#include "fsck/check.h"
#include "test/sim/world.h"
#include "test/support/mounted_cluster.h"
#include "test/support/must.h"

namespace corral::test::latency {
namespace {

constexpr Duration kTrip = 5ms;
constexpr SimulatedLatency kLatency{.least = kTrip, .most = kTrip};

struct SlowWorld : sim::World {
  explicit SlowWorld(SimulatedDisk& disk) : World(disk, 1, {.read_latency = kLatency, .write_latency = kLatency}) {}
  std::int64_t trips() const { return (clock.now() - began) / kTrip; }
  Time began = clock.now();
};

DiskImage new_volume(std::uint32_t journal_mebibytes, std::uint64_t mebibytes) {
  mkfs::FormatOptions options;
  options.lock_protocol = mkfs::kLockNolock;
  options.journal_mebibytes = journal_mebibytes;
  options.resource_group_mebibytes = 32;
  return formatted_volume(options, mebibytes);
}

std::int64_t trips_of_mount(SimulatedDisk& disk) {
  SlowWorld world(disk);
  must(world.mount({}, 1));
  const std::int64_t trips = world.trips();
  must(world.run(world.filesystem->unmount()));
  return trips;
}

std::int64_t trips_of_fsck(SimulatedDisk& disk) {
  SlowWorld world(disk);
  fsck::Findings findings([](const fsck::Finding&) { return fsck::Outcome::repaired; });
  CHECK(must(world.run(fsck::check_volume(world.executor, world.device, findings, {}, Logger(world.sink)))).findings ==
        0);
  return world.trips();
}

/// Each file gets `pieces` writes of `bytes`, each below an indirect block of its own. The journal stays dirty.
void add_files(SimulatedDisk& disk, int files, std::uint64_t pieces, std::size_t bytes) {
  sim::World world(disk, 1, {});
  must(world.mount({}, 1));
  Operations& operations = world.filesystem->operations();
  for (int i = 0; i < files; ++i) {
    const BlockNo file =
        must(world.run(create(operations, world.filesystem->root(), fmt::format("{}-{}", pieces, i), regular())));
    for (std::uint64_t piece = 0; piece < pieces; ++piece)
      must(world.run(write(operations, file, piece << 21, std::string(bytes, 0))));
  }
  must(world.run(world.filesystem->journal()->flush()));
}

TEST_CASE("a mount and a replay keep the disk's queue deep", "[latency]") {
  SimulatedDisk disk(new_volume(128, 400));
  disk.keep_no_history();
  CHECK(trips_of_mount(disk) <= 78);
  add_files(disk, CORRAL_SANITIZED ? 3000 : 14000, 1, 4096);
  CHECK(trips_of_mount(disk) <= 300);
}

TEST_CASE("fsck reads groups, indirect blocks and dinodes ahead", "[latency]") {
  SimulatedDisk disk(new_volume(8, 8192));
  disk.keep_no_history();
  std::int64_t before = trips_of_fsck(disk);
  CHECK(before <= 100);
  for (const auto& [files, pieces] : {std::pair(1, 512), std::pair(256, 1)}) {
    CAPTURE(files, pieces);
    add_files(disk, files, pieces, 160'000);
    trips_of_mount(disk);
    const std::int64_t after = trips_of_fsck(disk);
    CHECK(after - std::exchange(before, after) <= 15);
  }
}

}  // namespace
}  // namespace corral::test::latency
