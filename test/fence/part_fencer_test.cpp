// Volumes on partitions and logical volumes: a node is fenced on all disks or on none, and volumes that share a disk
// coexist.
#include "fence/part_fencer.h"

#include <algorithm>
#include <array>
#include <memory>
#include <optional>
#include <vector>

#include "base/random.h"
#include "fence/disk_fencing.h"
#include "test/support/catch.h"
#include "test/support/environment.h"
#include "test/support/must.h"
#include "test/support/simulated_hosts.h"

using namespace corral;
using namespace corral::test;
using namespace std::chrono_literals;

namespace {

int code_of(const Result<>& result) {
  return result ? 0 : result.error().code();
}

/// Two hosts, three disks and volumes on them.
struct Parts : SimulatedHosts {
  explicit Parts(ReservationTable::Features features = {}) : SimulatedHosts(2, 3, features) {}

  PartVolume& volume(std::vector<std::size_t> on) {
    const auto number = static_cast<std::uint8_t>(volumes.size() + 1);
    return *volumes.emplace_back(std::make_unique<PartVolume>(executor, number, std::move(on)));
  }
  std::unique_ptr<PartIncarnation> open(PartVolume& on, std::size_t host) {
    return std::make_unique<PartIncarnation>(*this, on, host, ++lives);
  }
  std::unique_ptr<PartIncarnation> start(PartVolume& on, std::size_t host) {
    auto life = open(on, host);
    must(run(life->start()));
    return life;
  }
  Result<> maintain(PartIncarnation& life, std::vector<std::uint64_t> members) {
    return run(life.fencer.maintain({std::move(members), {}, [] { return true; }}));
  }
  bool is_registered(const PartIncarnation& life, std::size_t disk) {
    return disks[disk]->reservations().keys().contains(life.key());
  }
  bool is_reserved(std::size_t disk) {
    return disks[disk]->reservations().reservation().type == ReservationType::write_exclusive_registrants_only;
  }

  std::uint64_t lives = 0;
  std::vector<std::unique_ptr<PartVolume>> volumes;
};

}  // namespace

TEST_CASE("a node is fenced when it can write to none of the disks any more") {
  Parts parts;
  PartVolume& volume = parts.volume({0, 1, 2});
  const auto one = parts.start(volume, 0), two = parts.start(volume, 1);
  for (std::size_t disk = 0; disk < 3; ++disk) {
    REQUIRE(parts.is_reserved(disk));
    REQUIRE(parts.run(two->write(disk)) == 0);
  }
  SimulatedDevice& lost = *parts.hosts[0].devices[1];
  const std::uint64_t fault = lost.add_fault({.operations = SimulatedFault::reservations, .code = ETIMEDOUT});
  CHECK(code_of(parts.run(one->fencer.fence(two->self, {}))) == ETIMEDOUT);
  CHECK_FALSE(parts.run(one->fencer.verify(two->self)));
  CHECK(parts.run(two->write(2)) == 0);
  // The victim has lost its key on the first disk, and ends its incarnation.
  CHECK(code_of(parts.maintain(*two, {})) == EBADE);
  lost.remove_fault(fault);
  must(parts.run(one->fencer.fence(two->self, {})));
  must(parts.run(one->fencer.verify(two->self)));
  for (std::size_t disk = 0; disk < 3; ++disk) {
    CHECK(parts.run(two->write(disk)) == EBADE);
    CHECK(parts.run(one->write(disk)) == 0);
  }
}

TEST_CASE("a node that cannot reach one of the disks for long makes way") {
  Parts parts;
  PartVolume& volume = parts.volume({0, 1});
  const auto one = parts.start(volume, 0);
  SimulatedDevice& lost = *parts.hosts[0].devices[1];
  const std::uint64_t fault = lost.add_fault({.operations = SimulatedFault::reservations, .code = ETIMEDOUT});
  CHECK(code_of(parts.maintain(*one, {one->key().value})) == ETIMEDOUT);
  parts.clock.advance_to(parts.clock.now() + 30s);
  lost.remove_fault(fault);
  CHECK(code_of(parts.maintain(*one, {one->key().value})) == 0);
  lost.add_fault({.operations = SimulatedFault::reservations, .code = ETIMEDOUT});
  parts.clock.advance_to(parts.clock.now() + 59s);
  CHECK(code_of(parts.maintain(*one, {one->key().value})) == ETIMEDOUT);
  parts.clock.advance_to(parts.clock.now() + 1s);
  const Result<> ended = parts.maintain(*one, {one->key().value});
  CHECK(code_of(ended) == ENODEV);
  CHECK(ended.error().message().contains("disk-1"));
}

TEST_CASE("of two nodes that fence each other one wins on all disks") {
  for (std::uint64_t seed = 1; seed <= 50; ++seed) {
    INFO("seed " << seed);
    Parts parts;
    // The order in which a host finds the disks must not matter.
    PartVolume& volume =
        parts.volume(seed % 2 == 0 ? std::vector<std::size_t>{2, 0, 1} : std::vector<std::size_t>{0, 1, 2});
    const auto one = parts.start(volume, 0), two = parts.start(volume, 1);
    std::optional<int> first, second;
    Random random(seed);
    auto fence = [&parts](PartIncarnation& by, Member victim, Duration after, std::optional<int>& out) -> Task<void> {
      co_await parts.executor.sleep_for(after);
      out = code_of(co_await by.fencer.fence(victim, {}));
    };
    Scope scope(parts.executor);
    scope.spawn(fence(*one, two->self, random.below(40) * 1ms, first));
    scope.spawn(fence(*two, one->self, random.below(40) * 1ms, second));
    parts.clock.run_until_idle(parts.executor);
    REQUIRE((first && second));
    CHECK((*first == 0) != (*second == 0));
    const PartIncarnation& winner = *first == 0 ? *one : *two;
    const PartIncarnation& loser = *first == 0 ? *two : *one;
    for (std::size_t disk = 0; disk < 3; ++disk) {
      CHECK(parts.is_registered(winner, disk));
      CHECK_FALSE(parts.is_registered(loser, disk));
    }
  }
}

TEST_CASE("volumes of one host share its key; a host that is fenced for one is fenced for all, and all come back") {
  Parts parts;
  PartVolume& left = parts.volume({0});
  PartVolume& right = parts.volume({0, 1});
  auto left_here = parts.start(left, 0), right_here = parts.start(right, 0);
  const auto left_there = parts.start(left, 1);
  CHECK(left_here->key() == right_here->key());
  CHECK(left_here->key() != left_there->key());
  const ReservationKey old = left_here->key();

  must(parts.run(left_there->fencer.fence(left_here->self, {})));
  CHECK(parts.run(left_here->write(0)) == EBADE);
  CHECK(parts.run(right_here->write(0)) == EBADE);
  CHECK(code_of(parts.maintain(*right_here, {})) == EBADE);

  // The other mount's in-flight writes would land if the host had a key again.
  left_here = parts.open(left, 0);
  const Result<> early = parts.run(left_here->start());
  CHECK(code_of(early) == EAGAIN);
  CHECK(parts.run(right_here->write(0)) == EBADE);
  right_here.reset();
  must(parts.run(left_here->start()));
  right_here = parts.start(right, 0);
  CHECK(left_here->key() == right_here->key());
  CHECK(left_here->key() != old);
  for (const std::size_t disk : {0u, 1u})
    CHECK(parts.run(right_here->write(disk)) == 0);
  must(parts.run(left_there->fencer.verify({NodeId(0), Incarnation(1)})));
}

TEST_CASE("a mount that ends leaves the host's other volumes alone, and the reservation in force") {
  Parts parts;
  PartVolume& left = parts.volume({0});
  PartVolume& right = parts.volume({0});
  auto left_here = parts.start(left, 0), right_here = parts.start(right, 0);
  auto right_there = parts.start(right, 1);
  must(parts.run(right_here->fencer.fence(right_there->self, {})));
  must(parts.run(left_here->fencer.leave(true)));
  left_here.reset();
  CHECK(parts.run(right_here->write(0)) == 0);
  must(parts.maintain(*right_here, {right_here->key().value}));
  const ReservationKey key = right_here->key();
  must(parts.run(right_here->fencer.leave(true)));
  right_here.reset();
  CHECK(parts.disks[0]->reservations().keys().keys == std::vector{ReservationKey(left_key(key.value))});
  CHECK(parts.run(right_there->write(0)) == EBADE);

  SECTION("the next mount has a key of its own again") {
    left_here = parts.start(left, 0);
    CHECK(left_here->key() != key);
    CHECK(parts.disks[0]->reservations().keys().keys == std::vector{left_here->key()});
    CHECK(parts.run(right_there->write(0)) == EBADE);
  }
  SECTION("an administrator ends it") {
    right_there.reset();
    const auto clearing = parts.open(left, 1);
    must(parts.run(clearing->fencer.clear_stale({NodeId(cluster::kSlots), Incarnation(1)})));
    CHECK(parts.disks[0]->reservations().keys().keys.empty());
    CHECK_FALSE(parts.is_reserved(0));
  }
}

TEST_CASE("a program that had the volume for itself may write by its host's key: an operator is asked") {
  Parts parts;
  PartVolume& volume = parts.volume({0});
  const auto node = parts.start(volume, 0);
  cluster::Header header;
  header.cluster = volume.cluster;
  const AlignedBuffer contents = cluster::ClusterArea::new_contents(header);
  must(parts.run(volume.device.write(0, contents.span(), WriteMode::write_through)));
  const cluster::Slot program{.id = NodeId(1),
                              .cluster = volume.cluster,
                              .state = cluster::SlotState::member,
                              .incarnation = Incarnation(99),
                              .heartbeat = 7,
                              .name = "host"};
  must(parts.run(volume.area.write_slot(program)));
  CHECK(code_of(parts.run(node->fencer.fence(program.member(), {}))) == EINPROGRESS);
  header = must(parts.run(volume.area.read_header()));
  header.acknowledged[1] = {program.incarnation, program.heartbeat};
  must(parts.run(volume.area.write_header(header)));
  must(parts.run(node->fencer.fence(program.member(), {})));
}

TEST_CASE("stale keys are removed beside a volume that is in use") {
  Parts parts;
  const auto living = parts.start(parts.volume({0}), 0);
  must(parts.run(parts.hosts[1].devices[0]->reservations()->register_and_ignore(ReservationKey(0x5CB60001), false)));
  const auto clearing = parts.open(parts.volume({0}), 0);
  const auto removed = must(parts.run(clearing->fencer.clear_stale({NodeId(cluster::kSlots), Incarnation(1)})));
  CHECK(removed == std::vector{ReservationKey(0x5CB60001)});
  CHECK(parts.run(living->write(0)) == 0);
  CHECK(parts.is_reserved(0));
}

TEST_CASE("a volume on disks that its host uses under different keys is refused") {
  Parts parts;
  const auto one = parts.start(parts.volume({0}), 0), two = parts.start(parts.volume({1}), 0);
  const auto both = parts.open(parts.volume({0, 1}), 0);
  CHECK(code_of(parts.run(both->fencer.check())) == EBUSY);
  CHECK(code_of(parts.run(both->start())) == EBUSY);
  CHECK(parts.run(one->write(0)) == 0);
  CHECK(parts.run(two->write(1)) == 0);
}

TEST_CASE("a volume that is extended to another disk fences there, too, when all nodes see it") {
  Parts parts;
  PartVolume& volume = parts.volume({1});
  const auto one = parts.start(volume, 0), two = parts.start(volume, 1);
  const std::vector<std::uint64_t> members{one->key().value, two->key().value};
  volume.disks = {0, 1};
  must(parts.maintain(*one, members));
  CHECK(parts.is_registered(*one, 0));
  CHECK_FALSE(parts.is_reserved(0));
  must(parts.maintain(*two, members));
  CHECK(parts.is_reserved(0));
  must(parts.run(one->fencer.fence(two->self, {})));
  CHECK(parts.run(two->write(0)) == EBADE);
  CHECK(parts.run(two->write(1)) == EBADE);
}

TEST_CASE("where a disk has lost its registrations, a host with several volumes there begins anew") {
  Parts parts({.persist_through_power_loss = false});
  PartVolume& left = parts.volume({0});
  auto alone = parts.start(left, 0);
  parts.disks[0]->power_cut(PowerCut::Unstable::lost, 1);
  must(parts.maintain(*alone, {alone->key().value}));
  CHECK(parts.is_registered(*alone, 0));
  CHECK(parts.is_reserved(0));
  const auto beside = parts.start(parts.volume({0}), 0);
  parts.disks[0]->power_cut(PowerCut::Unstable::lost, 1);
  CHECK(code_of(parts.maintain(*alone, {alone->key().value})) == EBADE);
  CHECK(code_of(parts.maintain(*beside, {beside->key().value})) == EBADE);
  CHECK(parts.disks[0]->reservations().keys().keys.empty());
}

namespace {

/// Nodes of two volumes on three hosts die, pause and rejoin, and the live ones fence the silent ones. A paused
/// incarnation writes when it resumes.
class Story {
 public:
  explicit Story(std::uint64_t seed)
      : random_(seed),
        hosts_(3, 2, {.preempt_and_abort = seed % 3 != 0}, seed * 100),
        volumes_{std::make_unique<PartVolume>(hosts_.executor, 1, std::vector<std::size_t>{0, 1}),
                 std::make_unique<PartVolume>(hosts_.executor, 2, std::vector<std::size_t>{1})} {}

  void run() {
    Scope scope(hosts_.executor);
    for (std::size_t volume = 0; volume < 2; ++volume)
      for (std::size_t host = 0; host < 3; ++host)
        scope.spawn(node(volume, host));
    hosts_.clock.run_until_idle(hosts_.executor);
    CHECK(scope.running() == 0);
    CHECK(late_writes > 0);
    CHECK(fencings > 0);
    CHECK(returns > 6);
  }

  std::uint64_t late_writes = 0, fencings = 0, returns = 0;

 private:
  static constexpr Duration kSilence = 5s;
  static constexpr Duration kEnd = 600s;
  /// What others see of a node's current incarnation.
  struct Shown {
    std::optional<Member> life;
    Time beat;
    bool fenced = false;
  };

  Time now() const { return hosts_.clock.now(); }
  bool over() const { return now() >= Time{} + kEnd; }

  Task<void> node(std::size_t volume, std::size_t host) {
    while (!over()) {
      PartIncarnation life(hosts_, *volumes_[volume], host, ++lives_);
      while (!co_await join(life, shown_[volume][host])) {
        // Once the faults have stopped, every node must be able to rejoin.
        if (now() > Time{} + kEnd + 600s) {
          FAIL_CHECK("host " << host << " does not come back");
          co_return;
        }
        co_await hosts_.executor.sleep_for(1s);
      }
      ++returns;
      co_await live(life, volume);
    }
  }

  /// As Membership::write_claim().
  Task<bool> join(PartIncarnation& life, Shown& slot) {
    if (!co_await life.fencer.admit(life.self)) co_return false;
    if (slot.life && !slot.fenced && !co_await life.fencer.fence(*slot.life, {})) co_return false;
    if (!co_await life.volume.area.write_slot(life.slot())) co_return false;
    slot = {.life = life.self, .beat = now()};
    co_return true;
  }

  Task<void> live(PartIncarnation& life, std::size_t volume) {
    Shown& slot = shown_[volume][life.host];
    while (!over()) {
      co_await hosts_.executor.sleep_for(1s);
      const std::uint64_t dice = random_.below(100);
      if (dice == 0) co_return;  // killed
      if (dice == 1) {
        co_await hosts_.executor.sleep_for(random_.below(40) * 1s);
        co_await write_late(life, slot);
      }
      const bool lost = slot.life != life.self || slot.fenced;
      const Result<> done = co_await life.fencer.maintain({{}, {}, [lost] { return !lost; }});
      if (lost || (!done && done.error().code() == EBADE)) co_return;
      slot.beat = now();
      co_await fence_silent(life, volume);
    }
  }

  Task<void> write_late(PartIncarnation& life, const Shown& slot) {
    const bool fenced = slot.life != life.self || slot.fenced;
    for (const std::size_t disk : life.volume.disks) {
      const int code = co_await life.write(disk);
      INFO("life " << life.self.incarnation.value << " of host " << life.host << ", disk " << disk);
      if (fenced) CHECK(code == EBADE);
      late_writes += fenced ? 1 : 0;
    }
  }

  Task<void> fence_silent(PartIncarnation& life, std::size_t volume) {
    for (Shown& other : shown_[volume]) {
      const std::optional<Member> victim = other.life;
      if (!victim || victim == life.self || other.fenced || now() - other.beat < kSilence) continue;
      const Result<> done = co_await life.fencer.fence(*victim, {});
      if (!done || other.life != victim) continue;
      other.fenced = true;
      ++fencings;
    }
  }

  Random random_;
  SimulatedHosts hosts_;
  std::array<std::unique_ptr<PartVolume>, 2> volumes_;
  std::array<std::array<Shown, 3>, 2> shown_{};
  std::uint64_t lives_ = 0;
};

}  // namespace

TEST_CASE("nothing of a fenced life is ever written, whatever the host's other volumes do") {
  for (std::uint64_t seed = 1; seed <= 10; ++seed) {
    INFO("seed " << seed);
    Story(seed).run();
  }
}

TEST_CASE("a host's key does not change while a dead mount's mapped files can write") {
  Parts parts;
  bool writing = false;
  const auto stop = [](bool fails) -> Task<Result<>> { co_return fails ? fail(EAGAIN) : Result<>{}; };
  parts.hosts[0].stop_mapped_writers = [&] { return stop(writing); };
  PartVolume& left = parts.volume({0});
  PartVolume& right = parts.volume({0});
  auto killed = parts.start(left, 0), neighbour = parts.start(right, 0);
  const auto survivor = parts.start(left, 1);
  const Member victim = killed->self;
  const ReservationKey key = killed->key();
  killed.reset();
  writing = true;

  // The key with which a host leaves can write too, and the fence would not remove it.
  CHECK(code_of(parts.run(neighbour->fencer.leave(false))) == EAGAIN);
  CHECK(parts.disks[0]->reservations().keys().contains(key));
  must(parts.run(survivor->fencer.fence(victim, {})));
  neighbour.reset();

  const auto next = parts.open(right, 0);
  CHECK(code_of(parts.run(next->start())) == EAGAIN);
  CHECK(parts.run(next->write(0)) == EBADE);
  writing = false;
  must(parts.run(next->start()));
  CHECK(parts.run(next->write(0)) == 0);
}
