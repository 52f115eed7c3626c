// A failure timeout that changes under running members.
#include "base/ondisk/crc.h"
#include "base/ondisk/endian.h"
#include "base/ondisk/layout.h"
#include "test/support/catch.h"
#include "test/support/simulated_cluster.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::test;

namespace {

/// Running nodes read it from the disk, and new ones also get it as their first header.
void store_header(SimulatedCluster& cluster, bool by_older_release = false) {
  std::vector<std::byte> record(cluster::kRecordBytes);
  cluster.header.generation = std::max<std::uint64_t>(cluster.header.generation, 1) + 1;
  cluster::encode_header(cluster.header, record);
  if (by_older_release) {
    constexpr std::size_t kEndOfOlderFields = 3336;
    constexpr std::size_t kChecksum = 12;
    std::fill(record.begin() + kEndOfOlderFields, record.end(), std::byte{0});
    ondisk::view<ondisk::be32>(record, kChecksum) = 0U;
    ondisk::view<ondisk::be32>(record, kChecksum) = ondisk::crc32c(record);
  }
  const std::uint64_t offset = cluster.header.generation % 2 * cluster::kRecordBytes;
  cluster.disk.end(cluster.disk.begin_write(offset, std::move(record), WriteMode::write_through), cluster.random);
}

void change_timeout(SimulatedCluster& cluster, Duration timeout) {
  cluster.header.settings.failure_timeout_ms = static_cast<std::uint32_t>(timeout / 1ms);
  store_header(cluster);
}

void start_three(SimulatedCluster& cluster) {
  for (std::uint32_t i = 0; i < 3; ++i)
    cluster.start(i);
  REQUIRE(cluster.run_until(200s, [&] { return cluster.agreed({0, 1, 2}); }));
}

bool all_wait_for(const SimulatedCluster& cluster, Duration timeout) {
  return std::ranges::all_of(cluster.nodes, [timeout](const auto& node) {
    return node->membership->core().timing().failure_timeout == timeout;
  });
}

}  // namespace

TEST_CASE("a new timeout reaches all members without a view or a lapse of a lease", "[sim]") {
  SimulatedCluster cluster({.nodes = 3});
  start_three(cluster);
  const ViewNumber view = cluster.node(0).membership->core().view().number;
  for (const Duration timeout : {60s, 1s, 600s, 5s}) {
    const Duration before = cluster.node(0).membership->core().timing().failure_timeout;
    change_timeout(cluster, timeout);
    REQUIRE(
        cluster.run_until(before + 1s, [&] { return !cluster.agreed({0, 1, 2}) || all_wait_for(cluster, timeout); }));
    REQUIRE(cluster.agreed({0, 1, 2}));
    cluster.run_for(2s);
  }
  CHECK(cluster.node(0).membership->core().view().number == view);
}

TEST_CASE("a node survives a pause by the longer timeout, and is recovered by the shorter one", "[sim]") {
  SimulatedCluster cluster({.nodes = 3});
  start_three(cluster);
  const Member paused = cluster.node(2).self();
  change_timeout(cluster, 30s);
  cluster.run_for(2s);
  cluster.pause(2);
  cluster.run_for(20s);
  cluster.resume(2);
  change_timeout(cluster, 2s);
  REQUIRE(cluster.run_until(31s, [&] { return all_wait_for(cluster, 2s); }));
  CHECK(cluster.node(2).self() == paused);
  cluster.kill(2, true);
  CHECK(cluster.run_until(4s, [&] { return cluster.declared_dead.contains(paused); }));
}

TEST_CASE("every lease that a node has given out has ended before it is declared dead", "[sim]") {
  for (std::uint64_t seed = 1; seed <= sweep_seeds(12); ++seed) {
    SimulatedCluster cluster({.seed = seed, .nodes = 3, .settings = {.failure_timeout_ms = 20'000}});
    start_three(cluster);
    const auto victim = static_cast<std::uint32_t>(seed % 3);
    const Member member = cluster.node(victim).self();
    Time promised{};
    const auto is_declared_dead = [&] {
      promised = std::max(promised, cluster.node(victim).membership->lease_end());
      return cluster.declared_dead.contains(member);
    };
    for (std::uint64_t changes = 1 + (seed % 4); changes > 0; --changes) {
      change_timeout(cluster, changes % 2 == 1 ? 1s : 40s);
      REQUIRE_FALSE(cluster.run_until(cluster.random.below(6000) * 1ms, is_declared_dead));
    }
    cluster.pause(victim);
    INFO(cluster.describe());
    REQUIRE(cluster.run_until(60s, is_declared_dead));
    CHECK(cluster.clock.now() >= promised);
  }
}

TEST_CASE("a process that has exited is not declared dead before the time that it has told the kernel", "[sim]") {
  for (std::uint64_t seed = 1; seed <= sweep_seeds(40); ++seed) {
    SimulatedCluster cluster({.seed = seed, .nodes = 3, .settings = {.failure_timeout_ms = 60'000}});
    start_three(cluster);
    cluster.run_for(cluster.random.between(5000, 7000) * 1ms);
    const Member member = cluster.node(1).self();
    Time promised{};
    const auto note_promise = [&] {
      promised = std::max(promised, cluster.node(1).membership->exit_unnoticed_until());
      return false;
    };
    note_promise();
    // Another node's death makes the victim announce shorter intervals.
    cluster.kill(2);
    cluster.run_until(cluster.random.below(800) * 1ms, note_promise);
    CHECK(promised > cluster.clock.now());
    cluster.kill(1);
    INFO(cluster.describe());
    REQUIRE(cluster.run_until(10s, [&] { return cluster.declared_dead.contains(member); }));
    CHECK(cluster.clock.now() >= promised);
  }
}

TEST_CASE("members restore the mount options that a command of an older release has dropped", "[sim]") {
  SimulatedCluster cluster({.nodes = 3, .settings = {.mount_options = "oncrash=restart"}});
  start_three(cluster);
  cluster.header.expelled = {"stranger"};
  store_header(cluster, true);
  store_header(cluster, true);
  cluster.run_for(10s);
  for (const std::uint64_t copy : {0, 1}) {
    std::vector<std::byte> record(cluster::kRecordBytes);
    cluster.disk.contents().read(copy * cluster::kRecordBytes, record);
    const Result<cluster::Header> header = cluster::decode_header(record);
    REQUIRE(header);
    CHECK(header->settings.mount_options == "oncrash=restart");
    CHECK(header->expelled == cluster.header.expelled);
  }
}
