// fsck.corral: checks and repairs a volume that is not mounted.
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <memory>

#include <fmt/format.h>
#include <malloc.h>
#include <nlohmann/json.hpp>
#include <unistd.h>

#include "base/async/event_loop.h"
#include "base/counted.h"
#include "base/quoted.h"
#include "dlm/cluster/access/vacancy_watch.h"
#include "dlm/cluster/access/volume_gate.h"
#include "fence/tool_fencer.h"
#include "fs/fsck/check.h"
#include "journal/offline/recorded_damage.h"
#include "tools/corral/byte_size.h"
#include "tools/fsck_corral/command_line.h"
#include "tools/fsck_corral/roll_back.h"
#include "tools/fsck_corral/terminal.h"
#include "tools/fsck_corral/undo_device.h"
#include "tools/input/standard_output.h"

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
  Result<cluster::OpenedVolume> open();
  Result<fsck::CheckReport> check(Device& device, fsck::CheckOptions options);
  Result<fsck::CheckReport> check_with_undo(Device& device, const std::string& path);
  int roll_back(const std::string& path);
  int failed(const Error& error) const;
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
  fmt::print("  {}: {}\n", outcome == fsck::Outcome::repaired ? "repair" : "would", finding.repair);
}

Result<fsck::CheckReport> Run::check(Device& device, fsck::CheckOptions options) {
  SystemLogSink sink("fsck.corral", command_.verbosity > 0 ? LogLevel::info : LogLevel::warning, true, false);
  fsck::Findings findings([this](const fsck::Finding& finding) { return decide(finding); });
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

Result<fsck::CheckReport> Run::check_with_undo(Device& device, const std::string& path) {
  TRY(undo::UndoFile file, undo::UndoFile::create(path));
  undo::UndoDevice saving(loop_.executor(), device, std::move(file));
  auto report = check(saving, {.before_writing = std::bind_front(&undo::UndoDevice::record_identity, &saving)});
  const Result<> flushed = report ? loop_.run_until_done(saving.flush()) : std::unexpected(report.error());
  if (flushed) return report;
  const Error& error = flushed.error();
  if (saving.has_written())
    return fail(error.code(), "{}. The repair is incomplete, and --rollback {} reverts it", error.describe(),
                escaped(path));
  // The file would only be in the way of the next attempt.
  unlink(path.c_str());
  return fail(error.code(), "{}. The volume is unchanged", error.describe());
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
    fmt::print("{}: {} blocks, {}, {}, {} bytes read\n", command_.device, report.blocks,
               counted(report.inodes, "inode"), counted(report.directories, "directory", "directories"),
               report.bytes_read);
  if (command_.verbosity >= 0 && report.findings > 0)
    fmt::print("{}: {} found, {} repaired\n", command_.device, counted(report.findings, "error"),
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

Result<cluster::OpenedVolume> Run::open() {
  auto opened = loop_.run_until_done(writes() ? cluster::open_for_repair(loop_, command_.device, make_tool_fencer)
                                              : cluster::open_volume(loop_, command_.device, cluster::Purpose::read));
  if (!opened) fmt::print(stderr, "fsck.corral: {}\n", opened.error().describe());
  return opened;
}

int Run::failed(const Error& error) const {
  const std::string reason = error.describe();
  const std::string device = command_.device + ": ";
  fmt::print(stderr, "fsck.corral: {}{}\n", reason.starts_with(device) ? "" : device, reason);
  return fsck_exit::kFailed;
}

int Run::roll_back(const std::string& path) {
  const auto file = undo::UndoFile::open(path);
  if (!file) return failed(file.error());
  const auto opened = open();
  if (!opened) return fsck_exit::kFailed;
  const auto report = loop_.run_until_done(undo::roll_back(*opened->device, *file, !writes()));
  loop_.run_until_done(opened->device->close());
  if (!report) return failed(report.error());
  for (const undo::LostRange& lost : report->lost)
    fmt::print(
        stderr,
        "fsck.corral: warning: {} bytes at byte {} were unreadable before the repair, and keep what it wrote{}\n",
        lost.size_bytes, lost.offset_bytes,
        lost.in_journal ? "; a replay takes that part of the journal for intact, so run fsck.corral before you mount"
                        : "");
  if (command_.verbosity < 0) return fsck_exit::kClean;
  if (report->reverted_bytes == 0)
    fmt::print("{}: there is nothing to roll back\n", command_.device);
  else
    fmt::print("{}: the repair {} rolled back ({})\n", command_.device, writes() ? "was" : "can be",
               describe_bytes(report->reverted_bytes));
  return fsck_exit::kClean;
}

int Run::main() {
  if (command_.rollback) return roll_back(*command_.rollback);
  const auto opened = open();
  if (!opened) return fsck_exit::kFailed;
  auto report = command_.undo ? check_with_undo(*opened->device, *command_.undo) : check(*opened->device, {});
  if (report) loop_.run_until_done(name_unreadable_files(*opened->device));
  const Result<> stood_still = opened->watch != nullptr ? loop_.run_until_done(opened->watch->check()) : Result<>{};
  loop_.run_until_done(opened->device->close());
  if (!stood_still && stood_still.error().code() == EBUSY)
    report = std::unexpected(stood_still.error().within("the findings are void"));
  return report ? sum_up(*report) : failed(report.error());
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
  // An undo file that reaches the limit of `ulimit -f` is like one on a full disk.
  std::signal(SIGXFSZ, SIG_IGN);
  return run_tool("fsck.corral", fsck_exit::kFailed, [&command] { return Run(command).main(); });
}
