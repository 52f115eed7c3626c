// Clusters whose area has an unreadable, zeroed or overwritten sector.
#include "dlm/cluster/access/sole_use.h"
#include "dlm/cluster/fencing_key.h"
#include "test/support/bad_sector.h"
#include "test/support/catch.h"
#include "test/support/environment.h"
#include "test/support/must.h"
#include "test/support/scripted_clone_detector.h"
#include "test/support/simulated_cluster.h"

namespace corral::test::area_damage {

using cluster::kFirstSlotRecord;
using cluster::kRecordBytes;

enum class Harm : std::uint8_t { unreadable, unreadable_padding, zeroed, garbage };

struct HarmedCluster : SimulatedCluster {
  explicit HarmedCluster(std::uint64_t seed, std::uint32_t journals = 4)
      : SimulatedCluster({.seed = seed, .journals = journals}) {
    std::vector<std::uint32_t> members;
    for (std::uint32_t i = 0; i < options.nodes; ++i) {
      node(i).rejoin = false;
      start(i);
      members.push_back(i);
      agree(members);
    }
    run_for(1s + std::chrono::milliseconds(random.below(500)));
  }
  void agree(const std::vector<std::uint32_t>& members) {
    const bool done = run_until(60s, [&] { return agreed(members); });
    INFO(describe());
    REQUIRE(done);
  }
  void harm(std::uint64_t record, Harm how) {
    const std::uint64_t offset = record * kRecordBytes + (how == Harm::unreadable_padding ? 2048 : 0);
    if (how == Harm::zeroed || how == Harm::garbage) {
      const std::vector bytes(512, how == Harm::zeroed ? std::byte{0} : std::byte{0xA5});
      disk.end(disk.begin_write(offset, bytes, WriteMode::write_through), random);
    } else {
      bad.emplace(disk, std::vector{&tool, &node(0).device, &node(1).device, &node(2).device}, offset);
    }
  }
  template <class T>
  T finish(Task<T> task) {
    return run_to_end(clock, world, std::move(task));
  }
  bool is_intact() {
    const auto copies = must(finish(area.read_header_and_view()));
    return copies.invalid.none() && copies.bad_sector.none() &&
           std::ranges::all_of(must(finish(area.read_slots(cluster::kSlots))),
                               [](const cluster::FoundSlot& found) { return found.slot && !found.bad_sector; });
  }
  void heals() {
    run_for(12s);
    // A view or header that is being written would look torn, but nothing changes any more.
    CHECK(is_intact());
  }

  SimulatedDevice tool{world, disk, 99};
  cluster::ClusterArea area{tool, 0};
  std::optional<BadSector> bad;
};

void for_each_harm(std::initializer_list<std::uint64_t> records,
                   const std::function<void(std::uint64_t seed, std::uint64_t record, Harm how)>& scenario) {
  std::uint64_t seed = 0;
  for (std::uint64_t round = 0; round < number_from_environment("CORRAL_SEEDS", 1); ++round) {
    for (const std::uint64_t record : records) {
      for (const Harm how : {Harm::unreadable, Harm::unreadable_padding, Harm::zeroed, Harm::garbage}) {
        ++seed;
        CAPTURE(seed, record, how);
        scenario(seed, record, how);
      }
    }
  }
}

TEST_CASE("a running cluster heals any record of its area, and loses no node", "[sim][damage]") {
  for_each_harm({0, 1, 2, 3, 4, 5, 7, 67}, [](std::uint64_t seed, std::uint64_t record, Harm how) {
    HarmedCluster harmed(seed);
    harmed.harm(record, how);
    CHECK_FALSE(harmed.run_until(6s, [&] { return !harmed.agreed({0, 1, 2}); }));
    harmed.heals();
    CHECK(harmed.agreed({0, 1, 2}));
  });
}

TEST_CASE("members restore both copies of the header or view from memory", "[sim][damage]") {
  for (const std::uint64_t first : {cluster::kHeaderRecord, cluster::kViewRecord}) {
    HarmedCluster harmed(first + 1);
    cluster::Header header = must(harmed.finish(harmed.area.read_header()));
    header.expelled = {"stranger"};
    header = must(harmed.finish(harmed.area.write_header(header)));
    harmed.run_for(1s);
    harmed.harm(first, Harm::zeroed);
    harmed.harm(first + 1, Harm::unreadable);
    harmed.heals();
    CHECK(harmed.agreed({0, 1, 2}));
    CHECK(must(harmed.finish(harmed.area.read_header())) == header);
  }
}

TEST_CASE("a node that dies with a damaged slot is fenced and recovered", "[sim][damage]") {
  for_each_harm({4, 6}, [](std::uint64_t seed, std::uint64_t record, Harm how) {
    HarmedCluster harmed(seed);
    const auto victim = static_cast<std::uint32_t>(record - kFirstSlotRecord);
    const Member dead = harmed.node(victim).self();
    harmed.kill(victim, harmed.random.chance(1, 2));
    harmed.run_for(std::chrono::milliseconds(harmed.random.chance(1, 2) ? 10 : harmed.random.below(7000)));
    harmed.harm(record, how);
    harmed.agree({1, 2 - victim});
    CHECK(harmed.replayed.contains(dead));
    harmed.start(victim);
    harmed.agree({0, 1, 2});
    harmed.heals();
  });
}

TEST_CASE("a cluster forms on a damaged area, and fences all its former members", "[sim][damage]") {
  for_each_harm({0, 1, 2, 3, 4, 6, 7}, [](std::uint64_t seed, std::uint64_t record, Harm how) {
    HarmedCluster harmed(seed, seed % 3 == 0 ? 4 : 3);
    for (const std::uint32_t i : {0, 1, 2})
      harmed.kill(i, true);
    harmed.run_for(1s);
    harmed.harm(record, how);
    // If the newest view is lost with all its members, its number is used again.
    harmed.installed.clear();
    harmed.start(1);
    harmed.agree({1});
    CHECK(harmed.shared.keys.size() == 1);
    harmed.heals();
  });
}

TEST_CASE("a slot that stays unreadable does not get its node fenced", "[sim][damage]") {
  HarmedCluster harmed(1);
  harmed.harm(kFirstSlotRecord + 1, Harm::unreadable);
  harmed.disk.set_watcher(nullptr);
  CHECK_FALSE(harmed.run_until(30s, [&] { return !harmed.agreed({0, 1, 2}); }));
  for (const std::uint32_t i : {0, 2})
    harmed.kill(i);
  harmed.start(0);
  harmed.run_for(60s);
  CHECK(harmed.node(1).serves());
}

TEST_CASE("a member with a damaged slot keeps writing tools out until it is fenced", "[damage]") {
  for (const Harm how : {Harm::unreadable, Harm::zeroed}) {
    HarmedCluster harmed(1);
    const ReservationKey key(
        cluster::fencing_key(harmed.header.cluster, harmed.node(1).self(), cluster::FencingWay::reservations));
    for (const std::uint32_t i : {0, 1, 2})
      harmed.kill(i, true);
    harmed.run_for(1s);
    harmed.harm(kFirstSlotRecord + 1, how);
    must(harmed.finish(harmed.tool.reservations()->register_key({}, key, false)));
    ScriptedCloneDetector detector;
    const auto check = [&](cluster::SoleUse use) {
      return harmed.finish(cluster::check_no_node_lives(harmed.world, harmed.area, use, detector));
    };
    CHECK(check(cluster::SoleUse::reading));
    CHECK_FALSE(check(cluster::SoleUse::writing));
    CHECK(must(check(cluster::SoleUse::fencing)).needs_fencing);
    detector.answers["unknown-1"] = cluster::SameDisk::undisclosed;
    CHECK_FALSE(check(cluster::SoleUse::fencing));
    must(harmed.finish(harmed.tool.reservations()->register_key(key, {}, false)));
    CHECK(check(cluster::SoleUse::writing));
  }
}

TEST_CASE("a disk that fails every read is not taken for a damaged area", "[damage]") {
  HarmedCluster harmed(1);
  harmed.tool.add_fault({.operations = SimulatedFault::reads});
  const auto found = harmed.finish(harmed.area.read_slot(NodeId(0)));
  REQUIRE_FALSE(found);
  CHECK(found.error().kind() == ErrorKind::device);
}

}  // namespace corral::test::area_damage
