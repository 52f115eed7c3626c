#include "dlm/cluster/access/exclusive_claim.h"

#include "test/support/catch.h"
#include "test/support/must.h"
#include "test/support/simulated_cluster.h"

using namespace corral;
using namespace corral::test;
using cluster::ClusterArea;
using cluster::ExclusiveClaim;

namespace {

/// A tool on a host other than the nodes'.
struct Program {
  Program(SimulatedCluster& of, std::uint32_t number)
      : cluster(of),
        device(of.world, of.disk, 90 + number),
        user(of.world, ClusterArea(device, 0),
             {.name = fmt::format("host-{}", number), .journals = of.options.journals}, of.random.split()),
        over(of.world),
        scope(of.world) {}

  void start(Duration after) { scope.spawn(live(after)); }
  Task<void> live(Duration after) {
    co_await cluster.world.sleep_for(after);
    begun = co_await user.begin();
    uses = begun->has_value();
    if (uses) co_await user.stay(over);
    ended = true;
  }
  /// The tool's last write completes before the slot is freed.
  void end() {
    uses = false;
    over.set();
  }

  SimulatedCluster& cluster;
  SimulatedDevice device;
  ExclusiveClaim user;
  Event over;
  std::optional<Result<>> begun;
  bool uses = false;
  bool ended = false;
  Scope scope;
};

Duration any_time(SimulatedCluster& cluster, Duration most) {
  return std::chrono::microseconds(cluster.random.below(static_cast<std::uint64_t>(most / 1us)));
}

}  // namespace

TEST_CASE("a program that uses the volume alone and a node never work at the same time", "[sim]") {
  std::uint32_t programs = 0;
  std::uint32_t nodes = 0;
  for (std::uint64_t seed = 1; seed <= 60; ++seed) {
    SimulatedCluster cluster({.seed = seed, .nodes = 2, .journals = seed % 3 == 0 ? 1u : 5u});
    cluster.node(0).rejoin = false;
    Program program(cluster, 1);
    program.start(any_time(cluster, 5s));
    cluster.run_for(any_time(cluster, 2s));
    cluster.start(0);
    bool both = false;
    cluster.run_until(20s, [&] {
      both |= program.uses && cluster.node(0).serves();
      return both;
    });
    INFO("seed " << seed << ": " << cluster.describe());
    REQUIRE_FALSE(both);
    REQUIRE(program.begun.has_value());
    programs += program.uses ? 1 : 0;
    nodes += cluster.node(0).serves() ? 1 : 0;
    if (!program.uses) CHECK(program.begun->error().code() == EBUSY);
    if (program.uses) {
      REQUIRE(cluster.node(0).end);
      CHECK(cluster.node(0).end->reason.message().find("host-1 has exclusive access") != std::string::npos);
    }
    program.end();
    REQUIRE(cluster.run_until(5s, [&] { return program.ended; }));
    // The tool leaves nothing that a node would have to wait for.
    if (!cluster.node(0).serves()) cluster.start(1);
    REQUIRE(cluster.run_until(10s, [&] { return cluster.node(0).serves() || cluster.node(1).serves(); }));
  }
  // Either the tool or the node can win the race.
  CHECK(programs > 5);
  CHECK(nodes > 5);
}

TEST_CASE("of two programs that want the volume for themselves at the same time one at most gets it", "[sim]") {
  std::uint32_t successes = 0;
  for (std::uint64_t seed = 1; seed <= 60; ++seed) {
    SimulatedCluster cluster({.seed = seed, .nodes = 1, .journals = seed % 2 == 0 ? 1u : 4u});
    Program one(cluster, 1);
    Program two(cluster, 2);
    one.start(any_time(cluster, 50ms));
    two.start(any_time(cluster, 50ms));
    cluster.run_for(2s);
    INFO("seed " << seed);
    REQUIRE_FALSE((one.uses && two.uses));
    successes += one.uses || two.uses ? 1 : 0;
  }
  CHECK(successes > 0);
}

TEST_CASE("when the host of such a program died the next node fences and recovers it", "[sim]") {
  SimulatedCluster cluster({.seed = 3, .nodes = 1, .journals = 2});
  {
    Program program(cluster, 1);
    program.start(0ms);
    REQUIRE(cluster.run_until(1s, [&] { return program.uses; }));
    cluster.run_for(1s);
  }
  cluster.start(0);
  cluster.run_for(3s);
  CHECK_FALSE(cluster.node(0).serves());
  REQUIRE(cluster.run_until(60s, [&] { return cluster.node(0).serves(); }));
  REQUIRE(cluster.run_until(60s, [&] { return cluster.node(0).not_recovered.empty(); }));
  Program next(cluster, 2);
  next.start(0ms);
  REQUIRE(cluster.run_until(5s, [&] { return next.begun.has_value(); }));
  CHECK_FALSE(next.begun->has_value());
}
