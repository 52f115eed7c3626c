// corral qualify DEVICE: tests with a second host whether the storage is safe for a cluster.
#include <csignal>
#include <cstdio>
#include <cstdlib>

#include "base/counted.h"
#include "base/process/host_names.h"
#include "base/quoted.h"
#include "base/system_random.h"
#include "dlm/cluster/area/area_format.h"
#include "tools/corral/commands.h"
#include "tools/corral/outcome.h"
#include "tools/corral/report_file.h"
#include "tools/corral/seconds.h"
#include "tools/input/typed_input.h"
#include "tools/qualify/qualification.h"

namespace corral {

namespace {

void print_check(std::FILE* output, const qualify::Check& check, const std::string& own_host) {
  fmt::print(output, "{:<8} {:<13} {}{}{}\n", name_of(check.grade), escaped(check.name),
             check.host == own_host ? "" : fmt::format("on {}: ", escaped(check.host)), escaped(check.found),
             check.milliseconds ? fmt::format(": {} ms", *check.milliseconds) : "");
  if (!check.advice.empty()) fmt::print(output, "{:<22}   -> {}\n", "", escaped(check.advice));
  std::fflush(output);
}

int conclude(std::FILE* output, const qualify::Results& results) {
  constexpr int kUnproven = 1;
  constexpr int kUnsafe = 3;
  const qualify::Verdict verdict = results.verdict();
  fmt::print(output, "\nVerdict: {}\n", name_of(verdict));
  if (verdict == qualify::Verdict::unsafe) return kUnsafe;
  if (results.recommended_timeout().count() != 0)
    fmt::print(
        output,
        "Recommended failure timeout: {0} s (after mkfs.corral: corral config set DEVICE failure-timeout {0}s)\n",
        results.recommended_timeout().count());
  return verdict == qualify::Verdict::safe ? 0 : kUnproven;
}

struct QualifyArguments {
  std::string device;
  std::string report;
  double wait_s = static_cast<double>(qualify::Options().wait.count());
  double load_s = static_cast<double>(qualify::Options().load.count());
  double outage_s = 0;
  std::uint32_t nodes = qualify::Options().nodes;
  bool overwrites = false;
  bool json = false;
  bool cleans = false;
};

int run_qualify_clean(const QualifyArguments& arguments) {
  EventLoop loop;
  const Result<int> runs = loop.run_until_done(qualify::clean(loop, arguments.device));
  if (!runs) return report(arguments.device, std::unexpected(runs.error()));
  fmt::print("Removed the remains of {}.\n", counted(static_cast<std::uint64_t>(*runs), "test run"));
  return 0;
}

int run_qualify(const QualifyArguments& arguments) {
  const std::string host = host_name().value_or("unknown");
  const std::string name =
      arguments.report.empty() ? fmt::format("corral-qualify-{:08x}.json", random_seed() >> 32) : arguments.report;
  // A report that cannot be written is better found out before the test.
  Result<OutputFile> file = create_report_file(name);
  if (!file) return report(name, std::unexpected(file.error()));
  std::FILE* output = arguments.json || name == "-" ? stderr : stdout;
  qualify::Results results(host);
  results.on_check = [&](const qualify::Check& check) { print_check(output, check, host); };
  results.on_step = [&](std::string_view step) {
    fmt::print(output, "... {}\n", escaped(step));
    std::fflush(output);
  };
  EventLoop loop;
  bool interrupted = false;
  // The second signal is for a disk that hangs.
  const auto signals = loop.watch_signals({SIGINT, SIGTERM, SIGHUP}, [&](int) {
    if (std::exchange(interrupted, true)) std::_Exit(kFailed);
  });
  if (!signals) return report(arguments.device, std::unexpected(signals.error()));
  const auto whole = [](double time) { return std::chrono::ceil<std::chrono::seconds>(seconds(time)); };
  const qualify::Options options{whole(arguments.wait_s), whole(arguments.load_s), whole(arguments.outage_s),
                                 arguments.nodes, arguments.overwrites};
  const Result<nlohmann::json> found =
      loop.run_until_done(qualify::qualify(loop, arguments.device, options, results, interrupted));
  if (!found) return report(arguments.device, std::unexpected(found.error()));
  const int status = conclude(output, results);
  const std::string text = report_text(*found);
  if (arguments.json && name != "-") fmt::print("{}", text);
  if (const Result<> written = write_report(*file, text); !written) return report(name, written);
  if (name != "-") fmt::print(output, "Report: {}\n", name);
  return status;
}

}  // namespace

void add_qualify_command(CLI::App& app, int& status) {
  const auto arguments = std::make_shared<QualifyArguments>();
  CLI::App* command =
      app.add_subcommand("qualify", "Test an empty disk from two hosts: is this storage safe for a cluster?");
  command->add_option("device", arguments->device, "Whole disk, multipath device or iscsi://host[:port]/target/lun")
      ->required();
  command->add_option("--report", arguments->report, "File for the JSON report (default: a new one in this directory)");
  command->add_option("--nodes", arguments->nodes, "Size of the planned cluster (default: 16)")
      ->check(CLI::Range(2U, cluster::kSlots));
  const auto add_time = [command](const char* name, double& value, const char* help) {
    command->add_option(name, value, help)->transform(time_in_seconds())->check(CLI::Range(0.0, 3600.0));
  };
  add_time("--wait", arguments->wait_s, "How long to wait for the second host (default: 60s)");
  add_time("--load", arguments->load_s, "How long to saturate the disk (default: 30s)");
  add_time("--outage", arguments->outage_s, "Time in which to pull a cable or fail a controller over");
  command->add_flag("-y,--yes", arguments->overwrites, "Overwrite data that has no known signature");
  command->add_flag("--json", arguments->json, "Print the report; the progress goes to standard error");
  command->add_flag("--clean", arguments->cleans,
                    "Only remove the keys and data of a test that was killed. Run it on one host");
  command->callback(
      [arguments, &status] { status = arguments->cleans ? run_qualify_clean(*arguments) : run_qualify(*arguments); });
}

}  // namespace corral
