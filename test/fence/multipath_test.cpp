// Reservations and fencing over paths that fail, hang, recover and appear late.
#include <cstdlib>

#include "fence/reserved_disk.h"
#include "test/sim/cluster/path_simulation.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"
#include "test/support/simulated_paths.h"

namespace corral::test {
namespace {
using namespace std::chrono_literals;
using PathState = SimulatedPath::State;

/// Two hosts with two paths each. The other host holds the reservation.
struct TwoHosts {
  static constexpr ReservationKey kOurs{0x11}, kTheirs{0x22};
  TwoHosts() {
    REQUIRE(code(theirs.multipath.register_and_ignore(kTheirs, false)) == 0);
    REQUIRE(code(theirs.multipath.reserve(kTheirs)) == 0);
  }
  template <class T>
  int code(Task<Result<T>> task) {
    const Result<T> result = run_to_end(clock, executor, std::move(task));
    UNSCOPED_INFO((result ? "" : result.error().describe()));
    return result ? 0 : result.error().code();
  }
  void pass(Duration time) {
    const Time end = executor.now() + time;
    clock.run_until(executor, [&] { return executor.now() >= end; });
  }
  void mount() { REQUIRE(code(ours.multipath.register_and_ignore(kOurs, false)) == 0); }
  /// Writes over every path that is up.
  void expect_writes(int expected) {
    for (int i = 0; i < 4; ++i)
      REQUIRE(code(ours.write()) == expected);
  }
  long listed(ReservationKey key) const { return std::ranges::count(table.keys().keys, key); }
  Task<void> fence_us() { static_cast<void>(co_await theirs.multipath.preempt_and_abort(kTheirs, kOurs)); }

  ManualClock clock;
  Executor executor{clock};
  ReservationTable table;
  SimulatedPaths here{executor, table, 2};
  SimulatedPaths there{executor, table, 2};
  MultipathMount ours{here};
  MultipathMount theirs{there};
};

TEST_CASE_METHOD(TwoHosts, "a key is registered on every path, and a fence removes it from all") {
  mount();
  CHECK(listed(kOurs) == 2);
  expect_writes(0);
  REQUIRE(code(theirs.multipath.preempt(kTheirs, kOurs)) == 0);
  expect_writes(EBADE);
  pass(10s);
  CHECK(listed(kOurs) == 0);
}

TEST_CASE_METHOD(TwoHosts, "a node mounts, writes and fences whichever path is down, and however") {
  const std::size_t path = GENERATE(0U, 1U);
  const PathState state = GENERATE(PathState::hung, PathState::unavailable, PathState::offline, PathState::absent);
  const bool at_mount = GENERATE(false, true);
  if (!at_mount) mount();
  here.set(path, state);
  if (at_mount) mount();
  expect_writes(0);
  ReservedDisk disk(executor, ours.multipath, table.capabilities(), nullptr, Logger(ours.log));
  disk.act_as(kOurs);
  const Time begun = executor.now();
  REQUIRE(code(disk.fence(kTheirs)) == 0);
  CHECK(executor.now() - begun < 1s);
  CHECK(table.reservation().holder == kOurs);
  here.set(path, PathState::up);
  expect_writes(0);
  pass(2s);
  CHECK(listed(kOurs) == 2);
  CHECK(std::ranges::count_if(ours.gate.report(), &PathReport::healthy) == 2);
}

TEST_CASE_METHOD(TwoHosts, "the loss of all paths is no fence, and names each path") {
  mount();
  here.set(0, PathState::offline);
  here.set(1, PathState::unavailable);
  const auto keys = run_to_end(clock, executor, ours.multipath.read_keys());
  REQUIRE_FALSE(keys);
  CHECK(keys.error().code() == ECONNABORTED);
  CHECK(keys.error().message().contains("sda: offline"));
  CHECK(keys.error().message().contains("ALUA state is unavailable"));
  pass(2s);
  CHECK(std::ranges::count_if(ours.gate.report(), &PathReport::healthy) == 0);
  here.set(1, PathState::up);
  expect_writes(0);
}

TEST_CASE_METHOD(TwoHosts, "a new path is registered although no registered path is left") {
  here.set(1, PathState::absent);
  mount();
  here.set(0, PathState::absent);
  here.set(1, PathState::up);
  expect_writes(0);
  CHECK(listed(kOurs) == 2);
}

TEST_CASE_METHOD(TwoHosts, "a REGISTER that is delayed past the fence lets no write through") {
  here.set(1, PathState::absent);
  mount();
  if (GENERATE(false, true)) here.set(0, PathState::offline);
  here.before_register = [this] { return fence_us(); };
  bool kernel_held = false;
  ours.gate.hold_kernel_writes = [&]() -> Task<void> {
    kernel_held = true;
    co_return;
  };
  ours.gate.release_kernel_writes = [&] { kernel_held = false; };
  here.set(1, PathState::up);
  pass(2s);
  expect_writes(EBADE);
  CHECK(ours.landed == 0);
  CHECK(listed(kOurs) == 0);
  CHECK(kernel_held);
}

TEST_CASE_METHOD(TwoHosts, "writes wait while a REGISTER may still be executed") {
  here.set(1, PathState::absent);
  mount();
  here.before_register = [this]() -> Task<void> {
    here.set(1, PathState::offline);
    co_return;
  };
  here.set(1, PathState::up);
  pass(2s);
  SECTION("the path returns") {
    here.before_register = nullptr;
    here.set(1, PathState::up);
    expect_writes(0);
  }
  SECTION("the key list shows the registration") {
    here.execute_late(1);
    expect_writes(0);
  }
  SECTION("neither") {
    expect_writes(ENODEV);
    CHECK(ours.landed == 0);
  }
}

TEST_CASE_METHOD(TwoHosts, "paths that share one registration, as those of an NVMe host, register once") {
  here.paths[1].nexus = here.paths[0].nexus;
  mount();
  CHECK(listed(kOurs) == 1);
  here.set(0, PathState::offline);
  expect_writes(0);
  here.set(0, PathState::up);
  REQUIRE(code(ours.multipath.register_key(kOurs, {}, false)) == 0);
  CHECK(table.keys().keys == std::vector{kTheirs, kTheirs});
}

TEST_CASE_METHOD(TwoHosts, "a path that is down keeps no key that its host has given up") {
  mount();
  here.set(GENERATE(0U, 1U), PathState::offline);
  SECTION("unregistered") {
    REQUIRE(code(ours.multipath.register_key(kOurs, {}, false)) == 0);
    CHECK(table.keys().keys == std::vector{kTheirs, kTheirs});
  }
  SECTION("replaced") {
    REQUIRE(code(ours.multipath.register_and_ignore(ReservationKey(0x33), false)) == 0);
  }
  CHECK(listed(kOurs) == 0);
  CHECK(table.reservation().holder == kTheirs);
}

TEST_CASE_METHOD(TwoHosts, "the next mount of a holder removes the old key from a path that is down") {
  run_to_end(clock, executor, [this]() -> Task<int> {
    co_await theirs.multipath.close();
    co_return 0;
  }());
  there.locks.clear();
  there.set(1, PathState::offline);
  MultipathMount next(there);
  REQUIRE(code(next.multipath.register_and_ignore(kOurs, false)) == 0);
  CHECK(table.keys().keys == std::vector{kOurs});
  CHECK(table.reservation().holder == kOurs);
}

TEST_CASE_METHOD(TwoHosts, "a tool does not replace the key of a node of its host") {
  here.set(1, PathState::absent);
  mount();
  here.set(1, PathState::up);
  MultipathMount tool(here);
  CHECK(code(tool.multipath.register_key({}, ReservationKey(0x33), false)) == EBADE);
  CHECK(listed(ReservationKey(0x33)) == 0);
  CHECK(code(tool.multipath.preempt(kOurs, kTheirs)) == 0);
}

TEST_CASE_METHOD(TwoHosts, "two mounts under one key register a new path together") {
  here.set(1, PathState::absent);
  mount();
  MultipathMount second(here);
  REQUIRE(code(second.multipath.adopt(kOurs, false)) == 0);
  pass(1s);
  if (GENERATE(false, true)) here.set(0, PathState::offline);
  here.set(1, PathState::up);
  expect_writes(0);
  CHECK(code(second.write()) == 0);
  CHECK(code(second.write()) == 0);
  CHECK(listed(kOurs) == 2);
}

TEST_CASE("no write lands after a fence, whatever the paths do") {
  // NOLINTNEXTLINE(concurrency-mt-unsafe): there is one thread
  const char* seeds = std::getenv("CORRAL_SEEDS");
  const std::uint64_t count = seeds != nullptr ? std::stoull(seeds) : 40;
  sim::PathSimulationReport all;
  for (std::uint64_t seed = 1; seed <= count; ++seed) {
    const sim::PathSimulationReport report = sim::simulate_paths(seed);
    INFO("replay with: corral-sim --scenario paths --seed " << seed);
    INFO(report.wrong.value_or(""));
    REQUIRE_FALSE(report.wrong);
    all.writes += report.writes;
    all.registrations += report.registrations;
    all.late_registrations += report.late_registrations;
  }
  CHECK(all.writes > 100 * count);
  CHECK(all.registrations > 2 * count);
  CHECK(all.late_registrations > count / 2);
}

}  // namespace
}  // namespace corral::test
