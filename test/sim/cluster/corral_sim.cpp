// corral-sim: simulates whole clusters in one process. docs/internals/TESTING.md tells how to use it.
#include <array>
#include <atomic>
#include <cinttypes>
#include <cmath>
#include <csignal>
#include <cstdio>
#include <map>
#include <random>
#include <string>

#include <CLI/CLI.hpp>
#include <sys/mman.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/parse_number.h"
#include "test/sim/cluster/find_planted.h"
#include "test/sim/cluster/planted_bugs.h"
#include "test/sim/cluster/simulation.h"
#include "test/support/freed_memory.h"
#include "test/support/step_limit.h"

namespace {

using namespace corral;
using namespace corral::sim;

struct Arguments {
  SimulationOptions options;
  std::uint64_t first = 1;
  std::uint64_t last = 1;
  std::uint32_t jobs = 1;
  bool batch = false;
  bool quiet = false;
  std::string plant;
  bool find_planted = false;
};

std::string command_for(const Arguments& arguments, std::uint64_t seed) {
  const auto seconds = std::chrono::duration<double>(arguments.options.time).count();
  std::string command =
      fmt::format("corral-sim --seed {} --time {} --scenario {}", seed, seconds, arguments.options.scenario);
  if (!arguments.plant.empty()) command += " --plant " + arguments.plant;
  if (arguments.options.nodes != 0) command += fmt::format(" --nodes {}", arguments.options.nodes);
  return command;
}

/// 0: nothing wrong; 1: something was; 2: the options make no sense.
int run_one(const Arguments& arguments, std::uint64_t seed) {
  SimulationOptions options = arguments.options;
  options.seed = seed;
  const Result<SimulationReport> report = simulate(options);
  if (!report) {
    fmt::print(stderr, "corral-sim: {}\n", report.error().describe());
    return 2;
  }
  const auto seconds = std::chrono::duration<double>(report->virtual_time).count();
  if (!arguments.quiet) {
    fmt::print(
        "seed {}: trace {:016x} of {} lines, {:.0f} s, {} deeds, {} deaths, {} recoveries, {} disk writes, "
        "{} messages, {} cuts, {} undecided\n",
        seed, report->trace_hash, report->trace_lines, seconds, report->deeds, report->deaths, report->recoveries,
        report->disk_writes, report->messages, report->cuts_examined, report->undecided);
  }
  if (report->wrong) fmt::print("FAILED {}\n    {}\n", command_for(arguments, seed), *report->wrong);
  std::fflush(stdout);
  return report->wrong ? 1 : 0;
}

/// Seconds of CPU time after which a run counts as hung. The limit of steps cannot end a loop within one step.
constexpr time_t kHungAfter = 300;
constexpr std::uint32_t kJobsMost = 256;

/// What the processes of a batch share. Each runs one seed after the other: the volume that a run begins with and the
/// memory that it needs are there from the second one on.
struct Batch {
  std::atomic<std::uint64_t> next;  ///< seed that no process has taken yet
  std::atomic<std::uint64_t> failed;
  std::array<std::uint64_t, kJobsMost> at_work;  ///< the seed of each process
};

void run_seeds(const Arguments& arguments, Batch& batch, std::uint32_t job) {
  for (std::uint64_t seed = batch.next++; seed <= arguments.last; seed = batch.next++) {
    batch.at_work[job] = seed;
    const itimerval limit{.it_interval = {}, .it_value = {.tv_sec = kHungAfter, .tv_usec = 0}};
    ::setitimer(ITIMER_PROF, &limit, nullptr);
    if (run_one(arguments, seed) != 0) ++batch.failed;
  }
}

bool start_job(const Arguments& arguments, Batch& batch, std::uint32_t job, std::map<pid_t, std::uint32_t>& jobs) {
  std::fflush(stdout);
  const pid_t child = ::fork();
  if (child < 0) return std::perror("corral-sim: fork"), false;
  if (child == 0) {
    run_seeds(arguments, batch, job);
    ::_exit(0);
  }
  jobs[child] = job;
  return true;
}

/// A run that aborts takes its process along: another one goes on behind it.
int run_batch(const Arguments& arguments) {
  void* const memory = ::mmap(nullptr, sizeof(Batch), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (memory == MAP_FAILED) return std::perror("corral-sim: mmap"), 2;
  Batch& batch = *new (memory) Batch{.next = arguments.first, .failed = 0, .at_work = {}};
  std::map<pid_t, std::uint32_t> jobs;
  for (std::uint32_t job = 0; job < arguments.jobs; ++job)
    if (!start_job(arguments, batch, job, jobs)) return 2;
  while (!jobs.empty()) {
    int status = 0;
    const auto ended = jobs.extract(::waitpid(-1, &status, 0));
    if (ended.empty() || !WIFSIGNALED(status)) continue;
    const std::uint32_t job = ended.mapped();
    fmt::print("FAILED {}\n    ended by signal {}\n", command_for(arguments, batch.at_work[job]), WTERMSIG(status));
    ++batch.failed;
    if (!start_job(arguments, batch, job, jobs)) return 2;
  }
  fmt::print("{} seeds, {} failed\n", arguments.last - arguments.first + 1, batch.failed.load());
  return batch.failed == 0 ? 0 : 1;
}

bool parse_range(const std::string& text, Arguments& arguments) {
  const std::size_t dots = text.find("..");
  if (dots == std::string::npos) return false;
  const auto first = parse_number<std::uint64_t>(text.substr(0, dots));
  const auto last = parse_number<std::uint64_t>(text.substr(dots + 2));
  if (!first || !last || *first > *last) return false;
  arguments.first = *first;
  arguments.last = *last;
  arguments.batch = true;
  return true;
}

}  // namespace

int main(int argc, char** argv) {
  corral::test::keep_freed_memory();
  Arguments arguments;
  double seconds = 60;
  double until = 0;
  std::string range;
  std::uint64_t fresh = 0;
  CLI::App app("Simulates whole clusters in one process, under virtual time");
  app.add_option("--seed", arguments.first, "the run's seed");
  app.add_option("--seeds", range, "A..B: all of them");
  app.add_option("--fresh", fresh, "so many that were never tried: where they begin is printed");
  app.add_option("--jobs", arguments.jobs, "processes at a time")->check(CLI::Range(1u, kJobsMost));
  app.add_option("--nodes", arguments.options.nodes, "how many; else the seed decides")->check(CLI::Range(1, 8));
  app.add_option("--time", seconds, "virtual seconds of work and faults")->check(CLI::Range(0.1, 1e6));
  app.add_option("--scenario", arguments.options.scenario, scenario_names());
  app.add_flag("--trace", arguments.options.print_trace, "print the story");
  app.add_option("--until", until, "stop after so many virtual seconds")->check(CLI::PositiveNumber);
  app.add_option("--plant", arguments.plant, "run with this bug (programs built with CORRAL_PLANT_BUGS)");
  app.add_flag("--planted", arguments.find_planted,
               "look for every bug that can be planted: the seed that found it before, then --seeds");
  app.add_flag("--quiet", arguments.quiet, "print failures only");
  bool list = false;
  app.add_flag("--list", list, "print the scenarios");
  CLI11_PARSE(app, argc, argv);
  if (list) {
    fmt::print("{}\n", scenario_names());
    return 0;
  }
  arguments.options.time = std::chrono::duration_cast<Duration>(std::chrono::duration<double>(seconds));
  test::StepLimit::most *= static_cast<std::uint64_t>(std::ceil(seconds / 60));
  if (until > 0) arguments.options.until = std::chrono::duration_cast<Duration>(std::chrono::duration<double>(until));
  if (!range.empty() && !parse_range(range, arguments)) {
    fmt::print(stderr, "corral-sim: --seeds wants A..B, not {}\n", range);
    return 2;
  }
  if (fresh > 0) {
    arguments.first = std::random_device{}();
    arguments.last = arguments.first + fresh - 1;
    arguments.batch = true;
    fmt::print("seeds {}..{}\n", arguments.first, arguments.last);
  }
  if (arguments.find_planted) {
    PlantedSearch search{.jobs = arguments.jobs};
    if (arguments.batch) search.first_seed = arguments.first, search.last_seed = arguments.last;
    return find_planted_bugs(search);
  }
  if (!arguments.plant.empty()) {
    if (const Result<> planted = plant_bug(arguments.plant); !planted) {
      fmt::print(stderr, "corral-sim: {}\n", planted.error().describe());
      return 2;
    }
  }
  return arguments.batch ? run_batch(arguments) : run_one(arguments, arguments.first);
}
