// Targets that accept every reservation command and yet cannot fence: no node mounts, or stays, where a fence would be
// in vain. A target that has only restarted is no such target.

#include "test/support/mounted_cluster.h"

using namespace corral;
using namespace corral::test;

namespace {

/// One node has mounted a volume with three journals.
struct TargetBench : MountedCluster {
  explicit TargetBench(std::uint64_t seed, ReservationTable::Features features = {})
      : MountedCluster(0, seed, shared_volume(3)) {
    journals = 3;
    disk.reservations().set_features(features);
    mount(0);
  }

  MountedNode& prepare(std::uint32_t number, std::optional<NexusId> nexus = {}) {
    SimulatedDeviceOptions options = SimulatedDeviceOptions::realistic();
    options.shared_nexus = nexus;
    nodes.resize(std::max<std::size_t>(nodes.size(), number + 1));
    nodes[number] = std::make_unique<MountedNode>(MountedNode::World{executor, executor, disk, network, ends},
                                                  random.next(), options);
    return *nodes[number];
  }
  /// Returns the reason for a refusal, or nothing if the node has mounted.
  std::string start(std::uint32_t number, const std::string& name) {
    const Result<> started = run(nodes[number]->start(name, journals, {}, random.split()));
    if (started) return {};
    nodes[number].reset();
    return started.error().describe();
  }
  void check_first_works() {
    pass(30s);
    REQUIRE_FALSE(nodes[0]->lost);
    const BlockNo file = must(create((*this)[0], root(), "after", regular()));
    must((*this)[0].files.fsync(file, false));
  }
};

Task<void> remove_fault_after(Executor& executor, SimulatedDevice& device, std::uint64_t fault, Duration time) {
  co_await executor.sleep_for(time);
  device.remove_fault(fault);
}

}  // namespace

TEST_CASE("a node cannot mount through a controller that has its own registrations") {
  ReservationTable second;
  TargetBench bench(GENERATE(1, 2, 3));
  bench.prepare(1).device.use_controller(second);
  CHECK(bench.start(1, "b").contains("node node-0 writes to the disk, but this host sees no key of it"));
  CHECK(second.keys().generation == 0);
  bench.check_first_works();
}

TEST_CASE("a node that has missed a slow member's heartbeats still does not mount without seeing its key") {
  ReservationTable second;
  TargetBench bench(GENERATE(1, 2, 3));
  SimulatedDevice& first = bench.nodes[0]->device;
  const auto fault = first.add_fault({.effect = SimulatedFault::Effect::stuck, .operations = SimulatedFault::writes});
  Scope scope(bench.executor);
  scope.spawn(remove_fault_after(bench.executor, first, fault, 1500ms));
  bench.prepare(1).device.use_controller(second);
  CHECK(bench.start(1, "b").contains("sees no key of it"));
  CHECK(second.keys().generation != 0);
  bench.check_first_works();
}

TEST_CASE("a member that is up and waits for another controller is not taken for fenced") {
  ReservationTable second;
  TargetBench bench(1);
  SimulatedDevice& first = bench.nodes[0]->device;
  const auto fault = first.add_fault({.effect = SimulatedFault::Effect::stuck});
  bench.prepare(1).device.use_controller(second);
  bench.nodes[1]->clone_detector.answers["node-0"] = cluster::SameDisk::undisclosed;
  CHECK(bench.start(1, "b").contains("node node-0 is up and waits for the disk"));
  first.remove_fault(fault);
  bench.check_first_works();
}

TEST_CASE("members do not go on together after one has failed over to separate registrations") {
  ReservationTable second;
  TargetBench bench(GENERATE(1, 2, 3));
  bench.mount(1);
  bench.nodes[1]->device.use_controller(second);
  bench.pass(15s);
  const auto ended = [&](std::uint32_t node) { return bench.nodes[node]->log.says("sees no key of it"); };
  CHECK((ended(0) || ended(1)));
}

TEST_CASE("a target that restarts and loses all keys costs no member, and a node can mount at that moment") {
  TargetBench bench(GENERATE(1, 2, 3), {.persist_through_power_loss = false});
  bench.mount(1);
  bench.disk.restart_target(bench.random);
  REQUIRE(bench.disk.reservations().keys().keys.empty());
  bench.mount(2);
  bench.check_first_works();
  CHECK_FALSE(bench.nodes[1]->lost);
  CHECK_FALSE(bench.nodes[2]->lost);
  CHECK(bench.disk.reservations().keys().keys.size() == 3);
}

TEST_CASE("a node cannot mount through the I_T nexus of another") {
  TargetBench bench(GENERATE(1, 2));
  const NexusId nexus = bench.nodes[0]->device.nexus();
  const auto keys = bench.disk.reservations().keys().keys;
  const std::string name = GENERATE("b", "node-0");
  bench.prepare(1, nexus).may_probe = GENERATE(true, false);
  CHECK(bench.start(1, name).contains("the disk sees this host and node node-0 as one initiator"));
  CHECK(bench.disk.reservations().keys().keys == keys);
  bench.check_first_works();
}

TEST_CASE("after a crash only the same node replaces the key of its I_T nexus") {
  TargetBench bench(1);
  const NexusId nexus = bench.nodes[0]->device.nexus();
  bench.kill(0);
  bench.prepare(0, nexus);
  CHECK(bench.start(0, "b").contains("mount with -o node=node-0"));
  bench.prepare(0, nexus);
  CHECK(bench.start(0, "node-0").empty());
  bench.check_first_works();
}

TEST_CASE("a second node cannot mount a disk that executes unregistered writes") {
  TargetBench bench(GENERATE(1, 2), {.enforces = false});
  bench.prepare(1);
  CHECK(bench.start(1, "b").contains("it has executed a write of this host, which is not registered"));
  bench.check_first_works();
  bench.unmount_all();
  bench.check_volume();
}

TEST_CASE("a host on which a refused write has consequences writes nothing before it has registered") {
  // This disk would execute such a write, and the mount would then be refused.
  TargetBench bench(1, {.enforces = false});
  bench.prepare(1).may_probe = false;
  CHECK(bench.start(1, "b").empty());
  bench.check_first_works();
}

TEST_CASE("a mount fails at once if the disk has no room for its registration") {
  TargetBench bench(1, {.most_registrations = 1});
  const Time began = bench.clock.now();
  bench.prepare(1);
  CHECK(bench.start(1, "b").contains("the disk has no room for another registration"));
  CHECK(bench.clock.now() - began < 2s);
  bench.check_first_works();
}
