// Journals that are added to a mounted volume: cut off at every moment, and used by nodes that join.
#include "fs/core/journal_addition.h"

#include "base/sanitizers.h"
#include "fs/core/space/shared_totals.h"
#include "test/sim/world.h"
#include "test/support/mounted_cluster.h"
#include "test/support/must.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::sim;
using test::must;

namespace {

DiskImage volume_of(std::uint32_t block_size, std::uint32_t journals, std::uint64_t mebibytes) {
  mkfs::FormatOptions options;
  options.block_size = block_size;
  options.journals = journals;
  options.journal_mebibytes = 8;
  options.lock_protocol = mkfs::kLockNolock;
  return test::formatted_volume(options, mebibytes);
}

Result<AddedJournals> add(World& world, std::uint64_t count, std::uint64_t mebibytes = 0, std::stop_token stop = {}) {
  return world.run(add_journals(*world.filesystem, count, mebibytes, std::move(stop)));
}

std::size_t count_journals(World& world) {
  const VolumeReader reader = must(world.run(VolumeReader::open(world.device)));
  return must(world.run(find_journals(world.executor, reader))).size();
}

/// When nothing is being freed any more.
std::uint64_t free_blocks(World& world) {
  auto count = [](Filesystem& filesystem) -> Task<Result<std::uint64_t>> {
    co_await filesystem.reclaimer().finished();
    CO_TRY(const SpaceFigures figures, co_await filesystem.allocator().totals().figures());
    co_return figures.free_blocks;
  };
  return must(world.run(count(*world.filesystem)));
}

}  // namespace

TEST_CASE("journals are added to a mounted volume, and the kernel's tools agree", "[journals]") {
  for (const std::uint32_t block_size : {4096u, 1024u, 512u}) {
    if (test::is_sanitized_sample() && block_size != 1024) continue;
    INFO("blocks of " << block_size);
    SimulatedDisk disk(volume_of(block_size, 2, 200));
    World world(disk, 1, {});
    MountOptions options;
    options.quota = QuotaMode::account;
    REQUIRE(world.mount(options, 2));
    CHECK(must(add(world, 1)).mebibytes == 8);
    // There at once for a program that reads the disk alone.
    CHECK(count_journals(world) == 3);
    const AddedJournals more = must(add(world, 4, 9));
    CHECK(more.first == 3);
    CHECK(count_journals(world) == 7);
    REQUIRE(world.run(world.filesystem->unmount()));
    CHECK(test::fsck_corral(disk.contents()) == "");
    CHECK(test::fsck_gfs2(disk.contents()) == "");
    // The last one is as good as the first.
    World again(disk, 3, {});
    auto mounted = again.run(Filesystem::mount({.executor = again.executor,
                                                .device = again.device,
                                                .log = again.sink,
                                                .random_seed = 4,
                                                .journal = JournalId(6)},
                                               {}));
    again.filesystem = must(std::move(mounted));
    REQUIRE(again.run(again.filesystem->unmount()));
    CHECK(test::fsck_gfs2(disk.contents()) == "");
  }
}

TEST_CASE("journals that cannot be added leave everything as it was", "[journals]") {
  SimulatedDisk disk(volume_of(4096, 1, 64));
  World world(disk, 1, {});
  REQUIRE(world.mount({}, 2));
  const std::uint64_t before = free_blocks(world);
  const auto full = add(world, 9);
  REQUIRE_FALSE(full);
  CHECK(full.error().code() == ENOSPC);
  CHECK(full.error().message().find("MiB more than are free") != std::string::npos);
  std::stop_source stop;
  stop.request_stop();
  CHECK(add(world, 1, 0, stop.get_token()).error().code() == ECANCELED);
  CHECK(add(world, 0).error().code() == EINVAL);
  CHECK(add(world, 1024).error().code() == EINVAL);
  CHECK(add(world, 1, 7).error().code() == EINVAL);
  CHECK(free_blocks(world) == before);
  CHECK(count_journals(world) == 1);
  CHECK(must(add(world, 2)).first == 1);
  REQUIRE(world.run(world.filesystem->unmount()));
  CHECK(test::fsck_gfs2(disk.contents()) == "");
}

TEST_CASE("cut off at every moment, adding journals leaves a sound volume to which they can be added",
          "[journals][crash]") {
  const std::uint64_t cuts = number_from_environment("CORRAL_CUTS", test::sweep_size(CORRAL_SANITIZED ? 5 : 30));
  for (const std::uint32_t block_size : {4096u, 512u}) {
    SimulatedDisk disk(volume_of(block_size, 2, 64));
    World world(disk, 1, SimulatedDeviceOptions::realistic());
    REQUIRE(world.mount({}, 2));
    const std::uint64_t used = free_blocks(world);
    disk.forget_history();
    REQUIRE(add(world, 1));
    const std::uint64_t left = free_blocks(world);
    REQUIRE(world.run(world.filesystem->unmount()));
    const std::uint64_t events = disk.event_count();
    // Most are writes of the journal's contents; what changes names comes at the end, and there every one is tried.
    const std::uint64_t step = std::max<std::uint64_t>(1, events / cuts);
    for (std::uint64_t event = 0; event <= events; event += event + cuts < events ? step : 1) {
      const PowerCut::Unstable fate = event % 2 == 0 ? PowerCut::Unstable::lost : PowerCut::Unstable::random;
      INFO("blocks of " << block_size << ", cut after event " << event << " of " << events);
      SimulatedDisk cut(disk.after({.event = event, .unstable = fate, .seed = event}));
      World next(cut, 3, {});
      REQUIRE(next.mount({}, 4));
      const std::size_t journals = count_journals(next);
      CHECK((journals == 2 || journals == 3));
      REQUIRE(next.run(next.filesystem->unmount()));
      CHECK(test::fsck_corral(cut.contents()) == "");
      CHECK(test::fsck_gfs2(cut.contents()) == "");
      World last(cut, 5, {});
      REQUIRE(last.mount({}, 6));
      CHECK(free_blocks(last) == (journals == 2 ? used : left));
      if (journals == 2) CHECK(must(add(last, 1)).first == 2);
      REQUIRE(last.run(last.filesystem->unmount()));
      CHECK(test::fsck_corral(cut.contents()) == "");
    }
  }
}

TEST_CASE("a node joins with a journal that was added while others work", "[journals]") {
  const std::uint64_t seed = run_seed();
  INFO("CORRAL_SEED=" << seed);
  test::MountedCluster cluster(2, seed, [] {
    mkfs::FormatOptions options;
    options.journal_mebibytes = 8;
    options.journals = 2;
    options.lock_table = "test:shared";
    return test::formatted_volume(options, 160);
  }());
  CHECK(cluster.must(add_journals(*cluster.nodes[1]->filesystem, 2, 0, {})).first == 2);
  cluster.journals = 4;
  cluster.mount(2);
  cluster.mount(3);
  cluster.must(test::create(cluster[3], cluster.root(), "by-the-new-one", test::regular()));
  CHECK(cluster.run(test::find(cluster[0], cluster.root(), "by-the-new-one")));
  // Its death is noticed, and its journal replayed, by nodes that joined when there was none.
  cluster.kill(3);
  cluster.wait_until_recovered();
  CHECK(cluster.run(test::find(cluster[1], cluster.root(), "by-the-new-one")).has_value());
  cluster.unmount_all();
  cluster.check_volume();
}
