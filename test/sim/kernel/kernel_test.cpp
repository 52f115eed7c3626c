// Modelled kernels on whole nodes, and the oracle that judges them.
#include "test/sim/kernel/file_oracle.h"
#include "test/sim/kernel/kernel_simulation.h"
#include "test/sim/kernel/kill_simulation.h"
#include "test/sim/kernel/lock_oracle.h"
#include "test/sim/names/name_simulation.h"
#include "test/support/catch.h"
#include "test/support/environment.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::sim;

namespace {
SimulationReport run_kernels(std::uint64_t seed, std::string_view scenario) {
  SimulationOptions options;
  options.seed = seed;
  options.time = std::chrono::seconds(30);
  options.scenario = scenario;
  Result<SimulationReport> report = simulate(options);
  REQUIRE(report.has_value());
  return *std::move(report);
}

void apply(FileOracle& oracle, CellChange change) {
  oracle.end(oracle.begin(change));
}
}  // namespace

TEST_CASE("applications get only right results, however threads stall", "[simulation][kernel]") {
  const std::uint64_t first = test::number_from_environment("CORRAL_SEED", 1);
  const std::uint64_t runs = test::sweep_seeds(12);
  for (const std::string_view scenario : {"kernel-a", "kernel-b", "kernel-c", "kernel-log", "kernel-wait",
                                          "kernel-gaps", "kernel-cut", "kernel-image", "kernel-eof", "kernel-slots"}) {
    for (std::uint64_t seed = first; seed < first + runs; ++seed) {
      INFO("replay with: corral-sim --seed " << seed << " --time 30 --scenario " << scenario);
      const SimulationReport report = run_kernels(seed, scenario);
      if (report.wrong) FAIL(*report.wrong);
      CHECK(report.deeds > 30);
    }
  }
}

TEST_CASE("a call has no effect after its process has exited, wherever a signal meets it", "[simulation][kernel]") {
  const std::uint64_t first = test::number_from_environment("CORRAL_SEED", 1);
  const std::uint64_t runs = test::sweep_seeds(40);
  for (std::uint64_t seed = first; seed < first + runs; ++seed) {
    INFO("replay with: corral-sim --seed " << seed << " --time 30 --scenario " << kKillScenario);
    const SimulationReport report = run_kernels(seed, kKillScenario);
    if (report.wrong) FAIL(*report.wrong);
    CHECK(report.deeds > 300);
    CHECK(report.deaths > 0);
  }
}

TEST_CASE("requests in all background slots may wait for one that the kernel holds back", "[simulation][kernel]") {
  const std::uint64_t seed = GENERATE(25, 147, 459, 1121);
  INFO("replay with: corral-sim --seed " << seed << " --time 30 --scenario " << kKillScenario);
  CHECK(run_kernels(seed, kKillScenario).wrong.value_or("").empty());
}

TEST_CASE("applications that outlive their node are told what they have lost", "[simulation][kernel]") {
  const std::uint64_t first = test::number_from_environment("CORRAL_SEED", 1);
  for (std::uint64_t left = test::sweep_seeds(6); left-- != 0;) {
    INFO("replay with: corral-sim --seed " << first + left << " --time 30 --scenario rejoin");
    const SimulationReport report = run_kernels(first + left, "rejoin");
    CHECK(report.wrong.value_or("").empty());
    CHECK(report.deeds > 30);
  }
}

TEST_CASE("a cached name is current, however threads stall and through a crash or fence", "[simulation][kernel]") {
  const std::uint64_t first = test::number_from_environment("CORRAL_SEED", 1);
  for (std::uint64_t left = test::sweep_seeds(20); left-- != 0;) {
    INFO("replay with: corral-sim --seed " << first + left << " --time 30 --scenario " << kNameScenario);
    const SimulationReport report = run_kernels(first + left, kNameScenario);
    if (report.wrong) FAIL(*report.wrong);
    CHECK(report.deeds > 30);
  }
}

TEST_CASE("faults that never heal cost no healthy host", "[simulation][kernel]") {
  const std::uint64_t first = test::number_from_environment("CORRAL_SEED", 1);
  for (const char* scenario : {"slow-disk", "bad-link", "gray"}) {
    for (std::uint64_t left = test::sweep_seeds(6); left-- != 0;) {
      INFO("replay with: corral-sim --seed " << first + left << " --time 30 --scenario " << scenario);
      const SimulationReport report = run_kernels(first + left, scenario);
      CHECK(report.wrong.value_or("").empty());
      CHECK(report.deeds > 5);
    }
  }
}

TEST_CASE("a page that is filled during a raise keeps the other node's bytes", "[simulation][kernel]") {
  for (const SimulationReport& report : {run_kernels(424, "kernel-c"), run_kernels(276, "kernel-wait")}) {
    if (report.wrong) FAIL(*report.wrong);
    CHECK(report.deeds > 30);
  }
}

TEST_CASE("a truncate does not wait for a probe that waits for write-back", "[simulation][kernel]") {
  const SimulationReport report = run_kernels(190, "kernel-a");
  if (report.wrong) FAIL(*report.wrong);
  CHECK(report.deeds > 30);
}

TEST_CASE("a READ beside the OPEN of a direct writer does not block a demotion", "[simulation][kernel]") {
  const SimulationReport report = run_kernels(248, "kernel-wait");
  if (report.wrong) FAIL(*report.wrong);
  CHECK(report.deeds > 30);
}

TEST_CASE("a demotion waits for the copy of a page that a truncate has dropped", "[simulation][kernel]") {
  const SimulationReport report = run_kernels(1987, "kernel");
  if (report.wrong) FAIL(*report.wrong);
  CHECK(report.deeds > 30);
}

TEST_CASE("the reply to a ZERO_RANGE does not zero another node's later write", "[simulation][kernel]") {
  const SimulationReport report = run_kernels(7644, "kernel");
  if (report.wrong) FAIL(*report.wrong);
  CHECK(report.deeds > 30);
}

TEST_CASE("a close after a killed request does not block a demotion", "[simulation][kernel]") {
  for (const SimulationReport& report : {run_kernels(21403, "kernel-gaps"), run_kernels(28333, "kernel-gaps")}) {
    if (report.wrong) FAIL(*report.wrong);
    CHECK(report.deeds > 30);
  }
}

TEST_CASE("a lowering in flight does not hide a growth that a direct read has seen", "[simulation][kernel]") {
  const SimulationReport report = run_kernels(23257, "kernel-gaps");
  if (report.wrong) FAIL(*report.wrong);
  CHECK(report.deeds > 30);
}

TEST_CASE("a write past a cut waits for the other nodes' lowerings", "[simulation][kernel]") {
  const SimulationReport report = run_kernels(200, "kernel-cut");
  if (report.wrong) FAIL(*report.wrong);
  CHECK(report.deeds > 30);
}

TEST_CASE("onloss=wait does not withhold the EIO that ends a deadlock", "[simulation][kernel]") {
  const SimulationReport report = run_kernels(464, "kernel-wait");
  if (report.wrong) FAIL(*report.wrong);
  CHECK(report.deeds > 30);
}

TEST_CASE("a seed replays a run with modelled kernels", "[simulation][kernel]") {
  for (const std::string_view scenario : {kKernelScenarios.front(), kKillScenario}) {
    const SimulationReport once = run_kernels(1, scenario);
    CHECK(once.trace_lines > 100);
    CHECK(run_kernels(1, scenario).trace_hash == once.trace_hash);
    CHECK(run_kernels(2, scenario).trace_hash != once.trace_hash);
  }
}

TEST_CASE("the oracle accepts no zeros in place of an append in flight", "[kernel]") {
  FileOracle oracle;
  apply(oracle, {.cells = 1, .value = 'a'});
  oracle.begin({.kind = CellChange::Kind::append, .cells = 2, .value = 'b'});
  FileOracle::Observation observation(oracle);
  CHECK(observation.read(0, 8, "a", false));
  CHECK(observation.read(0, 8, "abb", false));
  CHECK_FALSE(observation.read(0, 8, "a..", false));
  CHECK_FALSE(observation.read(0, 8, "abb.", false));
  CHECK_FALSE(observation.read(0, 8, "", false));
  CHECK_FALSE(observation.read(0, 8, "ab", true));
  CHECK_FALSE(observation.size(2));
}

TEST_CASE("the oracle accepts no former EOF once a direct read has seen an append in flight", "[kernel]") {
  FileOracle oracle;
  oracle.begin({.kind = CellChange::Kind::append, .cells = 1, .value = 'a'});
  FileOracle::Observation earlier(oracle);
  FileOracle::Observation(oracle).commit_to_size(1);
  CHECK(earlier.read(0, 8, "", true));
  CHECK_FALSE(FileOracle::Observation(oracle).read(0, 8, "", false));
  CHECK_FALSE(FileOracle::Observation(oracle).size(0));
}

TEST_CASE("the oracle accepts either order of racing appends, but only one", "[kernel]") {
  FileOracle oracle;
  const FileOracle::ChangeId first = oracle.begin({.kind = CellChange::Kind::append, .cells = 1, .value = 'a'});
  apply(oracle, {.kind = CellChange::Kind::append, .cells = 1, .value = 'b'});
  oracle.end(first);
  CHECK_FALSE(FileOracle::Observation(oracle).read(0, 8, "b", false));
  CHECK(FileOracle::Observation(oracle).read(0, 8, "ba", false));
  CHECK_FALSE(FileOracle::Observation(oracle).read(0, 8, "ab", false));
}

TEST_CASE("the oracle wants SIGBUS past the last page, and nowhere else", "[kernel]") {
  FileOracle oracle;
  apply(oracle, {.cells = 1, .value = 'a'});
  const FileOracle::Observation observation(oracle);
  CHECK(observation.load(1, '.'));
  CHECK_FALSE(observation.load(0, std::nullopt));
  CHECK(observation.load(kCellsPerPage, std::nullopt));
  CHECK_FALSE(observation.load(kCellsPerPage, '.'));
}

TEST_CASE("the oracle accepts a prefix of a killed copy, and nothing more of it later", "[kernel]") {
  FileOracle oracle;
  apply(oracle, {.cells = 2, .value = 'a'});
  oracle.abandon(oracle.begin({.kind = CellChange::Kind::copy, .at = 2, .cells = 2, .from = 0}));
  CHECK_FALSE(FileOracle::Observation(oracle).read(0, 8, "aa.a", false));
  CHECK(FileOracle::Observation(oracle).read(0, 8, "aaa", false));
  CHECK_FALSE(FileOracle::Observation(oracle).read(0, 8, "aaaa", false));
}

TEST_CASE("the oracle accepts no killed write over a later one", "[kernel]") {
  FileOracle oracle;
  oracle.abandon(oracle.begin({.cells = 2, .value = 'a'}));
  apply(oracle, {.cells = 1, .value = 'b'});
  CHECK_FALSE(FileOracle::Observation(oracle).read(0, 8, "aa", false));
  CHECK(FileOracle::Observation(oracle).read(0, 8, "ba", false));
}

TEST_CASE("the lock oracle refuses only overlapping locks of one family", "[kernel]") {
  LockOracle oracle;
  const auto held = oracle.ask({.owner = "holder", .exclusive = true, .range = {0, 2}});
  CHECK_FALSE(oracle.grant(*held));
  CHECK_FALSE(oracle.grant(*oracle.ask({.owner = "flock", .is_flock = true, .exclusive = true})));
  CHECK_FALSE(oracle.grant(*oracle.ask({.owner = "neighbour", .exclusive = true, .range = {2, 3}})));
  CHECK_FALSE(held->is_contended);
  CHECK(oracle.grant(*oracle.ask({.owner = "reader", .range = {1, 3}})) == "holder");
  CHECK(held->is_contended);
}
