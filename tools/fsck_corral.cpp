// fsck.corral: checks and repairs a volume that is not mounted.
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <memory>

#include <fmt/format.h>
#include <malloc.h>
#include <nlohmann/json.hpp>
#include <unistd.h>

#include "base/event_loop.h"
#include "dlm/cluster/access/vacancy_watch.h"
#include "dlm/cluster/access/volume_gate.h"
#include "fence/tool_fencer.h"
#include "fs/fsck/check.h"
#include "journal/offline/recorded_damage.h"
#include "tools/fsck_corral/command_line.h"
#include "tools/fsck_corral/terminal.h"

using namespace corral;
using Mode = FsckCommand::Mode;

namespace {

std::string_view word_for(fsck::Outcome outcome) {
  switch (outcome) {
    case fsck::Outcome::told:
      return "found";
    case fsck::Outcome::repaired:
      return "repaired";
    case fsck::Outcome::declined:
      return "declined";
  }
  return "";
}

/// One run: decides on findings as the user wants it, shows them, and sums up.
class Run {
 public:
  explicit Run(const FsckCommand& command)
      : command_(command), bar_(loop_.clock(), !command.json && command.verbosity >= 0 && isatty(STDERR_FILENO) != 0) {}

  int main();

 private:
  fsck::Outcome decide(const fsck::Finding& finding);
  void show(const fsck::Finding& finding, fsck::Outcome outcome);
  Result<fsck::CheckReport> check(Device& device, fsck::Findings& findings);
  int sum_up(const fsck::CheckReport& report);
  bool writes() const { return command_.mode != Mode::never; }

  const FsckCommand& command_;
  EventLoop loop_;
  ProgressBar bar_;
  Questions questions_;
  nlohmann::json shown_ = nlohmann::json::array();
};

fsck::Outcome Run::decide(const fsck::Finding& finding) {
  bar_.clear();
  fsck::Outcome outcome = fsck::Outcome::repaired;
  if (command_.mode == Mode::never) outcome = fsck::Outcome::told;
  if (command_.mode == Mode::ask) return questions_.ask(finding);
  show(finding, outcome);
  return outcome;
}

void Run::show(const fsck::Finding& finding, fsck::Outcome outcome) {
  if (command_.json) {
    shown_.push_back({{"kind", fsck::name_of(finding.kind)},
                      {"block", finding.block.value},
                      {"problem", finding.problem},
                      {"repair", finding.repair},
                      {"outcome", word_for(outcome)}});
    return;
  }
  if (command_.verbosity < 0) return;
  fmt::print("{}\n", finding.problem);
  if (outcome == fsck::Outcome::repaired || command_.verbosity > 0)
    fmt::print("  {}: {}\n", outcome == fsck::Outcome::repaired ? "repair" : "would", finding.repair);
}

Result<fsck::CheckReport> Run::check(Device& device, fsck::Findings& findings) {
  SystemLogSink sink("fsck.corral", command_.verbosity > 0 ? LogLevel::info : LogLevel::warning, true, false);
  fsck::CheckOptions options;
  options.write = writes();
  options.only_journals = command_.preen && !command_.force;
  options.unattended = command_.preen;
  options.truncate = command_.truncate;
  options.progress = [this](std::string_view phase, std::uint64_t done, std::uint64_t total) {
    bar_.update(phase, done, total);
  };
  auto report =
      loop_.run_until_done(fsck::check_volume(loop_.executor(), device, findings, std::move(options), Logger(sink)));
  bar_.clear();
  return report;
}

int Run::sum_up(const fsck::CheckReport& report) {
  int code = fsck_exit::kClean;
  if (report.findings > 0) code = fsck_exit::kCorrected;
  if (report.remaining > 0 || !report.complete) code = fsck_exit::kErrorsRemain;
  if (command_.json) {
    const nlohmann::json all = {{"device", command_.device},
                                {"findings", shown_},
                                {"found", report.findings},
                                {"remaining", report.remaining},
                                {"complete", report.complete},
                                {"blocks", report.blocks},
                                {"inodes", report.inodes},
                                {"directories", report.directories},
                                {"exit_code", code}};
    fmt::print("{}\n", all.dump(2, ' ', true, nlohmann::json::error_handler_t::replace));
    return code;
  }
  if (command_.verbosity > 0)
    fmt::print("{}: {} blocks, {} inodes, {} directories, {} bytes read\n", command_.device, report.blocks,
               report.inodes, report.directories, report.bytes_read);
  if (command_.verbosity >= 0 && report.findings > 0)
    fmt::print("{}: {} errors found, {} repaired\n", command_.device, report.findings,
               report.findings - std::min(report.findings, report.remaining));
  return code;
}

/// No repair can bring such data back, so these entries of the record stay.
Task<void> name_unreadable_files(Device& device) {
  const Result<VolumeReader> volume = co_await VolumeReader::open(device);
  if (!volume) co_return;
  const ondisk::DamageList list = co_await read_recorded_damage(*volume);
  for (const auto& [key, damage] : list.entries())
    if (damage.kind == ondisk::DamageKind::data)
      fmt::print(stderr, "fsck.corral: {}; restore or delete that file\n", damage.describe());
}

int Run::main() {
  const auto opened =
      loop_.run_until_done(writes() ? cluster::open_for_repair(loop_, command_.device, make_tool_fencer)
                                    : cluster::open_volume(loop_, command_.device, cluster::Purpose::read));
  if (!opened) {
    fmt::print(stderr, "fsck.corral: {}\n", opened.error().describe());
    return fsck_exit::kFailed;
  }
  fsck::Findings findings([this](const fsck::Finding& finding) { return decide(finding); });
  auto report = check(*opened->device, findings);
  if (report) loop_.run_until_done(name_unreadable_files(*opened->device));
  const Result<> stood_still = opened->watch != nullptr ? loop_.run_until_done(opened->watch->check()) : Result<>{};
  loop_.run_until_done(opened->device->close());
  if (!stood_still && stood_still.error().code() == EBUSY)
    report = std::unexpected(stood_still.error().within("the findings are void"));
  if (report) return sum_up(*report);
  const std::string reason = report.error().describe();
  const std::string device = command_.device + ": ";
  fmt::print(stderr, "fsck.corral: {}{}\n", reason.starts_with(device) ? "" : device, reason);
  return fsck_exit::kFailed;
}

/// Whatever has been written so far is in an order in which a further run goes on.
extern "C" void cancel(int) {
  _exit(fsck_exit::kCancelled);
}

}  // namespace

int main(int argc, char** argv) {
  auto parsed = parse_fsck_command(argc, argv);
  if (const int* code = std::get_if<int>(&parsed)) return *code;
  auto& command = std::get<FsckCommand>(parsed);
  if (command.mode == Mode::ask && (command.json || isatty(STDIN_FILENO) == 0 || isatty(STDOUT_FILENO) == 0)) {
    fmt::print(stderr, "fsck.corral: there is no terminal for prompts: -n only checks, -y repairs\n");
    return fsck_exit::kUsage;
  }
  // Large buffers go back to the system when they are done with: by default malloc() keeps them after the first.
  mallopt(M_MMAP_THRESHOLD, 128 << 10);
  std::signal(SIGINT, cancel);
  std::signal(SIGTERM, cancel);
  return Run(command).main();
}
