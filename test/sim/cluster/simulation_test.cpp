// The simulator itself: a seed replays, and what it once found stays found.
#include "test/sim/cluster/simulation.h"

#include "test/support/catch.h"
#include "test/support/environment.h"
#include "test/support/sweep.h"

using namespace corral;
using namespace corral::sim;
using namespace std::chrono_literals;

namespace {
SimulationReport run(std::uint64_t seed, Duration time, std::string scenario = "any", std::uint32_t nodes = 0) {
  SimulationOptions options;
  options.nodes = nodes;
  options.seed = seed;
  options.time = time;
  options.scenario = std::move(scenario);
  Result<SimulationReport> report = simulate(options);
  REQUIRE(report.has_value());
  return *std::move(report);
}

void check_seed(std::uint64_t seed, std::chrono::seconds time, const std::string& scenario = "any",
                std::uint32_t nodes = 0) {
  INFO("replay with: corral-sim --seed " << seed << " --time " << time.count() << " --scenario " << scenario
                                         << (nodes > 0 ? " --nodes " + std::to_string(nodes) : ""));
  const SimulationReport report = run(seed, time, scenario, nodes);
  if (report.wrong) FAIL(*report.wrong);
}
}  // namespace

TEST_CASE("the same seed tells the same story, byte for byte", "[simulation]") {
  const std::uint64_t seed = test::number_from_environment("CORRAL_SEED", 3);
  INFO("CORRAL_SEED=" << seed);
  const SimulationReport once = run(seed, 15s);
  // What lies around in memory differs the second time.
  const SimulationReport twice = run(seed, 15s);
  CHECK(once.trace_lines > 100);
  CHECK(once.trace_lines == twice.trace_lines);
  CHECK(once.trace_hash == twice.trace_hash);
  CHECK(once.wrong == twice.wrong);
  CHECK(run(seed + 1, 15s).trace_hash != once.trace_hash);
}

// Fixed seeds unless the caller chooses: what a fresh one finds is for a developer who looks for faults, not for one
// who has just built something else.
TEST_CASE("whatever strikes a cluster, nothing is lost and no node sees what was not", "[simulation]") {
  const std::uint64_t first = test::number_from_environment("CORRAL_SEED", 1);
  const std::uint64_t runs = test::sweep_seeds(6);
  for (std::uint64_t seed = first; seed < first + runs; ++seed) {
    check_seed(seed, 30s);
  }
}

TEST_CASE("whatever strikes a cluster, a snapshot returns the bytes of its cut or an error", "[simulation]") {
  const std::uint64_t first = test::number_from_environment("CORRAL_SEED", 1);
  std::uint64_t compared = 0;
  for (std::uint64_t seed = first; seed < first + test::sweep_seeds(6); ++seed) {
    INFO("replay with: corral-sim --seed " << seed << " --time 30 --scenario snapshots");
    const SimulationReport report = run(seed, 30s, "snapshots");
    if (report.wrong) FAIL(*report.wrong);
    compared += report.snapshots_compared;
  }
  CHECK(compared > 0);
}

TEST_CASE("no lease outlasts another node's patience while the failure timeout changes", "[simulation]") {
  const std::uint64_t first = test::number_from_environment("CORRAL_SEED", 1);
  for (std::uint64_t seed = first; seed < first + test::sweep_seeds(4); ++seed)
    check_seed(seed, 40s, "timeouts");
}

TEST_CASE("an outage of the whole array costs no node, though the paths return far apart", "[simulation]") {
  const std::uint64_t first = test::number_from_environment("CORRAL_SEED", 1);
  for (std::uint64_t seed = first; seed < first + test::sweep_seeds(4); ++seed)
    check_seed(seed, 40s, "outage");
}

TEST_CASE("seeds that once found a fault of a cluster", "[simulation][found]") {
  // A node that its first peers had taken for dead before it came in counted as recovered when it died later: what it
  // had locked was given on before its journal was replayed.
  for (const std::uint64_t seed : {14u, 18u})
    check_seed(seed, 30s);
}

TEST_CASE("a node that dies right after it came in is recovered before others have its locks", "[simulation][found]") {
  check_seed(39505, 60s);
}

TEST_CASE("a node that was on its way in is recovered when it dies as a member", "[simulation][found]") {
  check_seed(641, 40s, "deaths");
}

TEST_CASE("nodes that make files by turns get on though the volume is nearly full", "[simulation][found]") {
  check_seed(798, 40s, "deaths");
}

TEST_CASE("a lock's master stays it when the view changes before all have recovered", "[simulation][found]") {
  check_seed(55419, 60s);
}

TEST_CASE("a view that was read while its writer died lets all nodes in", "[simulation][found]") {
  check_seed(56786, 60s);
  // The one that would have to write it down again was let in by that very view, and had not read it.
  check_seed(502524, 60s, "any", 3);
}

TEST_CASE("no living node is fenced", "[simulation][found]") {
  // The first node took another that began at the same time for a member that had died.
  for (const std::uint64_t seed : {167u, 168u, 181u, 196u})
    check_seed(seed, 10s, "calm");
  // A disk that took no writes silenced all, and the first to write again fenced the others.
  for (const std::uint64_t seed : {1u, 2u, 3u, 4u})
    check_seed(seed, 30s, "stall");
}

TEST_CASE("seeds in which no node got on", "[simulation][found]") {
  // Two nodes that wanted to make inodes in the same free block gave its glock to each other for ever.
  for (const auto& [seed, time] : {std::pair(13u, 60s), std::pair(152705945u, 30s)}) {
    check_seed(seed, time);
  }
}

TEST_CASE("seeds in which inodes were freed too early, or never", "[simulation][found]") {
  // 26: a second, belated look at whether an inode can be freed gave up the iopen glock of its successor in the block.
  // 229: a node could not free an inode because of a dead node, and took the dead one for the one to try next.
  // 1823: the node that replayed a dead node's journal had unmounted and was only leaving; no node looked afterwards.
  for (const std::uint64_t seed : {26u, 188u, 229u, 1060u, 1486u, 1823u})
    check_seed(seed, 30s);
}

TEST_CASE("a node that stood still for long looks before it writes its heartbeat", "[simulation][found]") {
  // It had been fenced, and then the target forgot all keys.
  check_seed(1956, 30s);
}

TEST_CASE("a fenced node does not register its key again", "[simulation][found]") {
  // Its command came late, after the others had fenced it; no node noticed that the target had lost the reservation.
  for (const std::uint64_t seed : {318u, 446u, 656u, 1089u, 1202u})
    check_seed(seed, 30s);
}

TEST_CASE("the first member looks whether the dead can still not write before it replays", "[simulation][found]") {
  // The target had forgotten all keys since they were fenced.
  check_seed(20119, 60s);
}

TEST_CASE("a node that looks for inodes without a name has a resource group once, whichever other node wants it",
          "[simulation][found]") {
  check_seed(7596, 60s);
}

TEST_CASE("a node that stood still sends nothing when it goes on, though the disk would take it",
          "[simulation][found]") {
  for (const std::uint64_t seed : {1906u, 2940u, 4933u})
    check_seed(seed, 60s);
  // It was about to free the slot of a node that it had recovered.
  check_seed(1943739980, 20s, "growth");
}

TEST_CASE("a node that leaves last among the dead keeps the reservation in force", "[simulation][found]") {
  for (const std::uint64_t seed : {6794u, 9033u})
    check_seed(seed, 60s);
}

TEST_CASE("a node that cannot write at its unmount does not give its locks back", "[simulation][found]") {
  check_seed(60221, 60s);
}

TEST_CASE("a node that wants an iopen glock shared does not wait for the node that frees the inode",
          "[simulation][found]") {
  check_seed(388, 30s);
}

TEST_CASE("a node that lets go of an inode hears that another one tried to free it at the same time",
          "[simulation][found]") {
  check_seed(37293, 60s);
}

TEST_CASE("a disk that fails for a while does not take its resource groups out of use", "[simulation][found]") {
  check_seed(643, 30s);
}

TEST_CASE("what a block was before is not a part of a journaled file", "[simulation][found]") {
  check_seed(1031, 30s);
}

TEST_CASE("what a dead node wrote behind the end of a file does not come to light when the file grows",
          "[simulation][found]") {
  // 1720: and what was journaled there is forgotten when the file is journaled no more.
  for (const std::uint64_t seed : {1720u, 1722u})
    check_seed(seed, 30s);
}

TEST_CASE("a fenced node's answer that comes when its disk does is no answer", "[simulation][found]") {
  check_seed(51, 60s);
}

TEST_CASE("a frozen volume has no journal to be replayed", "[simulation][found]") {
  // A node that was about to mount had recovered a dead one.
  check_seed(84, 30s, "freeze");
}

TEST_CASE("where only watchdogs keep nodes from writing, each has ended before its journal is replayed",
          "[simulation]") {
  for (const std::uint64_t seed : {3u, 4u, 6u})
    check_seed(seed, 60s, "watchdog");
}

TEST_CASE("clients lock files, and make the volume larger, whatever strikes", "[simulation]") {
  check_seed(3, 30s, "locks");
  check_seed(3, 30s, "growth");
}

TEST_CASE("the usage of directories is exact and within its bound, whatever fails", "[simulation]") {
  for (const std::uint64_t seed : {1U, 2U, 3U})
    check_seed(seed, 30s, "quotas");
}

TEST_CASE("a node dies while it counts a directory, and the others link within it", "[simulation][found]") {
  check_seed(165, 60s, "quotas");
}

TEST_CASE("the write-ahead watch follows a node into another journal", "[simulation][found]") {
  check_seed(1371576952, 60s);
}

TEST_CASE("the earlier of two incarnations that claim one slot is reachable if it wins", "[simulation][found]") {
  check_seed(1023100798, 60s);
}

TEST_CASE("the disk refuses the new block of a direct write across the EOF", "[simulation][found]") {
  check_seed(1861027134, 60s);
}

TEST_CASE("a host has one vote, and a copy of the disk is told from the disk, whatever strikes", "[simulation]") {
  check_seed(3, 30s, "majority");
  check_seed(3, 30s, "copies");
}

TEST_CASE("a scenario that does not exist is refused", "[simulation]") {
  SimulationOptions options;
  options.scenario = "bliss";
  const auto report = simulate(options);
  REQUIRE_FALSE(report.has_value());
  CHECK(report.error().code() == EINVAL);
  options.scenario = "calm";
  options.nodes = 99;
  CHECK_FALSE(simulate(options).has_value());
}
