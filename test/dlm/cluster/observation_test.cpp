#include "dlm/cluster/area/observation.h"

#include "base/disk/reservation.h"
#include "base/ondisk/crc.h"
#include "base/ondisk/endian.h"
#include "base/ondisk/layout.h"
#include "dlm/cluster/access/sole_use.h"
#include "dlm/cluster/membership/clock_difference.h"
#include "test/support/catch.h"
#include "test/support/must.h"
#include "test/support/scripted_clone_detector.h"
#include "test/support/simulated_cluster.h"

using namespace corral;
using namespace corral::test;
using cluster::NodeState;
using cluster::Observation;
using cluster::SoleUse;

namespace {

/// A program beside the cluster that reads its disk.
struct Bystander {
  explicit Bystander(SimulatedCluster& of) : cluster(of), device(of.world, of.disk, 99), scope(of.world) {}

  template <class T>
  Result<T> finish(Task<Result<T>> task) {
    std::optional<Result<T>> result;
    auto runner = [](Task<Result<T>> inner, std::optional<Result<T>>& out) -> Task<void> {
      out.emplace(co_await inner);
    };
    scope.spawn(runner(std::move(task), result));
    const Time began = cluster.clock.now();
    REQUIRE(cluster.run_until(60s, [&] { return result.has_value(); }));
    took = cluster.clock.now() - began;
    return *std::move(result);
  }
  Observation look() {
    cluster::Observer observer(cluster.world, cluster::ClusterArea(device, 0));
    return must(finish(observer.look()));
  }
  Result<cluster::NoLiveNode> sole_use(SoleUse use) {
    return finish(cluster::check_no_node_lives(cluster.world, cluster::ClusterArea(device, 0), use, clone_detector));
  }

  SimulatedCluster& cluster;
  SimulatedDevice device;
  ScriptedCloneDetector clone_detector;
  Duration took{};
  Scope scope;
};

NodeState state_of(const Observation& seen, const SimulatedCluster::Node& node) {
  for (const cluster::ObservedNode& one : seen.nodes) {
    if (one.slot.name == node.name) return one.state;
  }
  return NodeState::offline;
}

void start_observed(SimulatedCluster& cluster) {
  std::vector<std::uint32_t> members;
  for (std::uint32_t i = 0; i < cluster.options.nodes; ++i) {
    cluster.start(i);
    members.push_back(i);
  }
  REQUIRE(cluster.run_until(60s, [&] { return cluster.agreed(members); }));
}

}  // namespace

TEST_CASE("living nodes are seen within two heartbeats, with votes as operators know them") {
  SimulatedCluster cluster({.seed = 3, .nodes = 5, .journals = 5});
  Bystander bystander(cluster);
  CHECK(bystander.look().nodes.empty());
  CHECK(bystander.took < 100ms);
  must(bystander.sole_use(SoleUse::writing));
  start_observed(cluster);
  const Observation seen = bystander.look();
  const cluster::Timing timing = cluster::Timing::of(seen.header.settings);
  CHECK(bystander.took <= 3 * timing.heartbeat_interval);
  REQUIRE(seen.nodes.size() == 5);
  for (const auto& node : cluster.nodes)
    CHECK(state_of(seen, *node) == NodeState::online);
  CHECK(seen.leader == NodeId(0));
  CHECK(seen.votes.nodes == 5);
  CHECK(seen.votes.disk == 4);
  CHECK(seen.votes.expected == 9);
  CHECK(seen.votes.total() == 9);
  CHECK(seen.votes.quorum == 5);
  const auto refused = bystander.sole_use(SoleUse::reading);
  REQUIRE_FALSE(refused);
  CHECK(refused.error().code() == EBUSY);
  for (const auto& node : cluster.nodes)
    CHECK(refused.error().message().find("node " + node->name) != std::string::npos);
}

TEST_CASE("a node that died and was recovered is offline, one that left is too, one alone goes on") {
  SimulatedCluster cluster({.seed = 4, .nodes = 3});
  Bystander bystander(cluster);
  start_observed(cluster);
  cluster.kill(0, true);
  cluster.leave(1);
  REQUIRE(cluster.run_until(120s, [&] { return cluster.agreed({2}); }));
  cluster.run_for(10s);
  const Observation seen = bystander.look();
  CHECK(state_of(seen, cluster.node(0)) == NodeState::offline);
  CHECK(state_of(seen, cluster.node(1)) == NodeState::offline);
  CHECK(state_of(seen, cluster.node(2)) == NodeState::online);
  REQUIRE(seen.leader);
  CHECK(seen.find(*seen.leader)->slot.name == cluster.node(2).name);
  CHECK(seen.votes.quorate());
}

TEST_CASE("where all have died no node is alive, and all are to be recovered") {
  SimulatedCluster cluster({.seed = 5, .nodes = 3});
  Bystander bystander(cluster);
  start_observed(cluster);
  for (std::uint32_t i = 0; i < 3; ++i)
    cluster.kill(i, true);
  const Observation seen = bystander.look();
  CHECK(bystander.took < 10s);
  CHECK_FALSE(seen.any_node_alive());
  CHECK_FALSE(seen.leader);
  CHECK(seen.votes.total() == 0);
  for (const auto& node : cluster.nodes)
    CHECK(state_of(seen, *node) == NodeState::not_recovered);
  must(bystander.sole_use(SoleUse::writing));
}

TEST_CASE("a node that died as soon as it was let in is to be recovered") {
  for (std::uint64_t seed = 1; seed <= 20; ++seed) {
    INFO("seed " << seed);
    SimulatedCluster cluster({.seed = seed, .nodes = 2});
    Bystander bystander(cluster);
    cluster.start(0);
    REQUIRE(cluster.run_until(60s, [&] { return cluster.agreed({0}); }));
    cluster.start(1);
    REQUIRE(cluster.run_until(60s, [&] { return cluster.node(1).is_member(); }));
    for (std::uint32_t i = 0; i < 2; ++i)
      cluster.kill(i, true);
    const Observation seen = bystander.look();
    for (const auto& node : cluster.nodes)
      CHECK(state_of(seen, *node) == NodeState::not_recovered);
  }
}

TEST_CASE("of a bad slot it is told, and the others are seen") {
  SimulatedCluster cluster({.seed = 6, .nodes = 2});
  Bystander bystander(cluster);
  start_observed(cluster);
  AlignedBuffer bad(512);
  bad.span()[0] = std::byte{0xFF};
  must(bystander.finish(bystander.device.write((cluster::kFirstSlotRecord + 7) * cluster::kRecordBytes, bad.span(),
                                               WriteMode::write_through)));
  const Observation seen = bystander.look();
  CHECK(seen.nodes.size() == 2);
  REQUIRE(seen.problems.size() == 1);
  CHECK(seen.problems[0].find("slot 7") != std::string::npos);
}

TEST_CASE("a silent node that the disk still lets write is in the way of writers, and not of readers") {
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk{DiskImage(cluster::kAreaBytes)};
  SimulatedDevice hung(executor, disk, 1);
  SimulatedDevice device(executor, disk, 2);
  const cluster::ClusterArea area(device, 0);
  const cluster::Header header{.cluster = {7}};
  const AlignedBuffer contents = cluster::ClusterArea::new_contents(header);
  must(run_to_end(clock, executor, device.write(0, contents.span(), WriteMode::cached)));
  ScriptedCloneDetector clone_detector;
  const ReservationKey key(0x77);
  must(run_to_end(clock, executor,
                  area.write_slot({.id = NodeId(1),
                                   .cluster = header.cluster,
                                   .state = cluster::SlotState::member,
                                   .incarnation = Incarnation(3),
                                   .key = key.value,
                                   .name = "beta",
                                   .device = 4711})));  // its host knows the disk by another name
  must(run_to_end(clock, executor, hung.reservations()->register_key(ReservationKey(), key, false)));
  must(run_to_end(clock, executor, cluster::check_no_node_lives(executor, area, SoleUse::reading, clone_detector)));
  const auto refused =
      run_to_end(clock, executor, cluster::check_no_node_lives(executor, area, SoleUse::writing, clone_detector));
  REQUIRE_FALSE(refused);
  CHECK(refused.error().message().find("node beta (slot 1, not recovered, but the disk still lets it write)") !=
        std::string::npos);
  must(run_to_end(clock, executor, hung.reservations()->register_key(key, ReservationKey(), false)));
  must(run_to_end(clock, executor, cluster::check_no_node_lives(executor, area, SoleUse::writing, clone_detector)));
}

TEST_CASE("a node that has another disk, or had one, is not in the way on a copy of it") {
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk{DiskImage(cluster::kAreaBytes)};
  SimulatedDevice device(executor, disk, 2);
  const cluster::ClusterArea area(device, 0);
  const cluster::Header header{.cluster = {7}};
  const AlignedBuffer contents = cluster::ClusterArea::new_contents(header);
  must(run_to_end(clock, executor, device.write(0, contents.span(), WriteMode::cached)));
  cluster::Slot slot{.id = NodeId(1),
                     .cluster = header.cluster,
                     .state = cluster::SlotState::member,
                     .incarnation = Incarnation(3),
                     .key = cluster::kWayHighBit | cluster::kWayLowBit | 2,
                     .name = "beta"};
  must(run_to_end(clock, executor, area.write_slot(slot)));
  ScriptedCloneDetector clone_detector;
  const auto look = [&] {
    return run_to_end(clock, executor, cluster::check_no_node_lives(executor, area, SoleUse::writing, clone_detector));
  };
  // Nothing tells that it cannot write here.
  const auto refused = look();
  REQUIRE_FALSE(refused);
  CHECK(refused.error().message().contains("corral fence ack"));
  clone_detector.answers["beta"] = cluster::SameDisk::yes;
  CHECK_FALSE(look());
  clone_detector.answers["beta"] = cluster::SameDisk::no;
  CHECK(must(look()).copied_from == std::vector<std::string>{"beta"});
  // Its slot says which device it wrote to.
  clone_detector.answers.clear();
  slot.device = 4711;
  must(run_to_end(clock, executor, area.write_slot(slot)));
  CHECK(must(look()).copied_from == std::vector<std::string>{"beta"});
}

TEST_CASE("a slot goes forward only, so that another disk shows") {
  using cluster::is_between_reads;
  const auto slot = [](std::uint64_t life, std::uint64_t heartbeat, cluster::SlotState state) {
    return cluster::Slot{.state = state, .incarnation = Incarnation(life), .heartbeat = heartbeat};
  };
  const auto member = cluster::SlotState::member;
  const auto free = cluster::SlotState::free;
  CHECK(is_between_reads(slot(5, 10, member), slot(5, 11, member), slot(5, 11, member)));
  CHECK(is_between_reads(slot(5, 10, member), slot(5, 0, free), slot(6, 1, member)));
  // The node has written since the copy was made; has left; has come back.
  CHECK_FALSE(is_between_reads(slot(5, 10, member), slot(5, 11, member), slot(5, 10, member)));
  CHECK_FALSE(is_between_reads(slot(5, 10, member), slot(5, 0, free), slot(5, 10, member)));
  CHECK_FALSE(is_between_reads(slot(5, 10, member), slot(6, 1, member), slot(5, 10, member)));
  // This disk has gone on, and the node does not see it.
  CHECK_FALSE(is_between_reads(slot(9, 10, member), slot(5, 10, member), slot(9, 12, member)));
}

TEST_CASE("a cluster area of a newer version is told, whichever record it is") {
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk{DiskImage(cluster::kAreaBytes)};
  SimulatedDevice device(executor, disk, 2);
  const cluster::ClusterArea area(device, 0);
  const AlignedBuffer contents = cluster::ClusterArea::new_contents({});
  for (const std::uint64_t index : {0, 1, 2, 3, 4, 67}) {
    INFO("record " << index);
    must(run_to_end(clock, executor, device.write(0, contents.span(), WriteMode::cached)));
    AlignedBuffer record(cluster::kRecordBytes);
    const std::uint64_t place = index * cluster::kRecordBytes;
    must(run_to_end(clock, executor, device.read(place, record.span())));
    const std::size_t checked = index < cluster::kFirstSlotRecord ? cluster::kRecordBytes : cluster::kSlotRecordBytes;
    ondisk::view<ondisk::be32>(record.span(), 8) = cluster::kFormatVersion + 1;
    ondisk::view<ondisk::be32>(record.span(), 12) = 0u;
    const std::uint32_t sum = ondisk::crc32c(record.span().first(checked));
    ondisk::view<ondisk::be32>(record.span(), 12) = sum;
    must(run_to_end(clock, executor, device.write(place, record.span(), WriteMode::cached)));
    cluster::Observer observer(executor, area);
    const auto seen = run_to_end(clock, executor, observer.look());
    REQUIRE_FALSE(seen);
    CHECK(seen.error().code() == EPROTONOSUPPORT);
  }
}

TEST_CASE("clocks of hosts that differ are told by node") {
  constexpr std::int64_t kDay = 86'400;
  const WallTime now{1'700'000'000, 500'000'000};
  const auto difference = [&](std::int64_t ms, Duration silence = 0ms) {
    return cluster::clock_difference({.wall_ms = 1'700'000'000'500 + ms}, silence, now);
  };
  CHECK_FALSE(difference(0));
  CHECK_FALSE(difference(-2900));
  CHECK_FALSE(difference(-10'000, 10s));
  CHECK_FALSE(cluster::clock_difference({}, 0ms, now));
  CHECK(difference(-30 * kDay * 1000) == -30 * kDay);
  CHECK(cluster::describe_clock_difference(-30 * kDay) == "30 days behind");
  CHECK(cluster::describe_clock_difference(30 * kDay - 3) == "30 days ahead of");
  CHECK(cluster::describe_clock_difference(80) == "80 seconds ahead of");
  CHECK(cluster::describe_clock_difference(7300) == "2 hours ahead of");
}
