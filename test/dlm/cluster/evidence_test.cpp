#include "dlm/cluster/membership/arbitration.h"
#include "dlm/cluster/net/carrier.h"
#include "test/support/catch.h"
#include "test/support/simulated_cluster.h"

namespace corral::cluster {
using namespace std::chrono_literals;

TEST_CASE("evidence decides a partition before names do") {
  // Only the link between a and b is broken.
  std::vector<Voter> voters{{NodeId(0), "a", 100, 0b100}, {NodeId(1), "b", 100, 0b100}, {NodeId(2), "c", 100, 0b011}};
  const auto winner = [&voters] { return voters[survivors(voters).front().value].name; };
  CHECK(winner() == "a");
  voters[2].evidence.disputed = 0b001;
  CHECK(winner() == "b");
  voters[2].evidence.evicted = 0b010;
  CHECK(winner() == "a");
  voters[2].evidence.lossy = 0b001;
  CHECK(winner() == "b");
  voters[1].evidence.unplugged = true;
  CHECK(winner() == "a");
  voters[0].health = 99;
  CHECK(winner() == "b");
}

TEST_CASE("a node that has won by its name loses its next partition with another node") {
  test::SimulatedCluster cluster({});
  for (std::uint32_t node = 0; node < 3; ++node) {
    cluster.node(node).rejoin = false;
    cluster.start(node);
  }
  REQUIRE(cluster.run_until(60s, [&] { return cluster.agreed({0, 1, 2}); }));
  cluster.split({0}, {1});
  REQUIRE(cluster.run_until(60s, [&] { return cluster.agreed({0, 2}); }));
  cluster.split({0}, {2});
  CHECK(cluster.run_until(60s, [&] { return cluster.agreed({2}); }));
}

TEST_CASE("an idle node's commands fall as the failure timeout grows") {
  for (const auto& [timeout_ms, per_minute] : {std::pair(5000U, 845U), {30'000U, 145U}, {600'000U, 65U}}) {
    test::SimulatedCluster cluster({.nodes = 1, .settings = {.failure_timeout_ms = timeout_ms}});
    cluster.start(0);
    cluster.run_for(timeout_ms * 2ms);
    REQUIRE(cluster.agreed({0}));
    const SimulatedDevice::Counters& counters = cluster.node(0).device.counters();
    const std::uint64_t before = counters.reads + counters.writes;
    cluster.run_for(1min);
    CHECK(counters.reads + counters.writes - before <= per_minute);
  }
}

TEST_CASE("a bridge has the carrier of its uplinks, not of its guests") {
  std::map<int, NetworkInterface> host{{1, {"vmbr0.7", "vlan", true, 0, 2}},
                                       {2, {"vmbr0", "bridge", true}},
                                       {3, {"tap100i0", "tun", true, 2}},
                                       {4, {"fwpr101p0", "veth", true, 2}}};
  CHECK(interface_has_carrier(host, 1));
  host[5] = {"eno1", "", false, 2};
  CHECK_FALSE(interface_has_carrier(host, 1));
  host[6] = {"bond0", "bond", true, 2};
  CHECK(interface_has_carrier(host, 1));
  CHECK_FALSE(interface_has_carrier(host, 7));
}

}  // namespace corral::cluster
