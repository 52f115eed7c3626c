// corral snapshot MOUNTPOINT VIEW [-- COMMAND...], corral snapshot --check MOUNTPOINT: a temporary, read-only view of
// a running volume. This process serves the view, and the snapshot ends with it.
#include <csignal>
#include <cstring>

#include <spawn.h>
#include <sys/wait.h>

#include "base/counted.h"
#include "base/process/companion_process.h"
#include "base/process/descriptor_table.h"
#include "base/process/process_start.h"
#include "base/quoted.h"
#include "fs/fsck/check.h"
#include "tools/corral/commands.h"
#include "tools/corral/outcome.h"
#include "tools/corral/snapshot/snapshot_device.h"
#include "tools/corral/snapshot/store_file.h"
#include "tools/corral/snapshot/view_mount.h"
#include "tools/fsck_corral/terminal.h"
#include "tools/input/typed_input.h"

namespace corral {

namespace {

constexpr int kErrorsFound = 4;
/// As in a shell.
constexpr int kCannotRun = 126;
constexpr int kNotFound = 127;
constexpr int kKilled = 128;

struct SnapshotArguments {
  std::string mount_point;
  std::string view;
  std::vector<std::string> program;
  std::string store = "/var/tmp";
  std::optional<std::uint64_t> store_bytes;
  std::uint32_t timeout_seconds = 10;
  bool check = false;
  bool lacks_program = false;  ///< as after an unset shell variable

  bool stays() const { return !check && program.empty(); }
};

/// Returns 0 or errno. It blocks until the view has served the chdir(2). Unlike start_process(), it runs the program as
/// a shell would: from PATH, with the caller's descriptors and ignored signals.
int spawn_in(const std::string& directory, const std::vector<std::string>& words, pid_t& child) {
  const std::vector<char*> pointers = pointers_to(words);
  posix_spawn_file_actions_t actions;
  posix_spawn_file_actions_init(&actions);
  posix_spawn_file_actions_addchdir_np(&actions, directory.c_str());
  // A helper thread blocks all signals, and the program would inherit that.
  posix_spawnattr_t attributes;
  posix_spawnattr_init(&attributes);
  sigset_t none;
  sigemptyset(&none);
  posix_spawnattr_setsigmask(&attributes, &none);
  posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
  const int error = posix_spawnp(&child, pointers.front(), &actions, &attributes, pointers.data(), environ);
  posix_spawnattr_destroy(&attributes);
  posix_spawn_file_actions_destroy(&actions);
  return error;
}

/// One snapshot, from its cut to its end.
class SnapshotRun {
 public:
  /// `starter` is the pipe to the process that waits until a lasting view is mounted.
  SnapshotRun(SnapshotArguments arguments, const CorralMount& mount, FileDescriptor starter)
      : arguments_(std::move(arguments)),
        live_(mount.directory),
        starter_(std::move(starter)),
        log_("corral snapshot", LogLevel::warning, true, arguments_.stays()),
        device_(loop_, mount) {}

  int run(StoreFile store) { return loop_.run_until_done(take_and_use(std::move(store))); }

 private:
  /// Those that the caller ignores, as nohup(1) does, stay ignored for the program too.
  Result<> watch_signals() {
    for (const int signal : {SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGCHLD}) {
      struct sigaction before{};
      sigaction(signal, nullptr, &before);
      if (before.sa_handler == SIG_IGN && signal != SIGCHLD) continue;
      TRY(signals_.emplace_back(), loop_.watch_signals({signal}, [this](int received) { take_signal(received); }));
    }
    return {};
  }

  Task<int> take_and_use(StoreFile store) {
    if (const Result<> watched = watch_signals(); !watched) co_return report_failure(watched.error());
    const snapshot_channel::SnapshotRequest request{.limit_bytes = store.limit_bytes,
                                                    .timeout_seconds = arguments_.timeout_seconds,
                                                    .reads_free_as_zeros = arguments_.check};
    if (const Result<> taken = co_await device_.take(request, std::move(store.file)); !taken)
      co_return report_failure(taken.error().within("cannot take a snapshot of " + live_));
    if (arguments_.check) co_return co_await check();
    device_.on_loss = [this](const Error& reason) {
      Logger(log_).error("{}: {}; the view gives errors from now on", arguments_.view, reason.describe());
    };
    ViewMount view(loop_, helpers_, log_);
    const Result<int> status = co_await mount_and_use(view);
    Result<> use = status ? view.check_served() : std::unexpected(status.error());
    co_await view.unmount();
    const Result<> held = co_await device_.finish(std::move(use));
    co_return held ? *status
                   : report_failure(held.error().within("do not rely on what was read from " + arguments_.view));
  }

  Task<Result<int>> mount_and_use(ViewMount& view) {
    CO_TRY_VOID(co_await view.mount(device_, device_.has_acls(), live_, arguments_.view));
    if (!arguments_.stays()) {
      const int status = co_await run_program();
      CO_TRY_VOID(view.check_mounted());
      co_return status;
    }
    // Until now, Ctrl-C had to end this process too.
    setsid();
    silence_standard_streams();
    std::ignore = chdir("/");
    std::ignore = write(std::exchange(starter_, FileDescriptor()).get(), "", 1);
    Scope watching(loop_.executor());
    watching.spawn(wait_for_unmount(view));
    co_await is_done_.wait();
    co_return 0;
  }

  Task<void> wait_for_unmount(ViewMount& view) {
    co_await view.ended();
    is_done_.set();
  }

  Task<int> run_program() {
    int error = 0;
    pid_t child = 0;
    co_await helpers_.run([&] { error = spawn_in(arguments_.view, arguments_.program, child); });
    if (error != 0) {
      report_failure(Error(error, fmt::format("cannot run {} in {}: {}", escaped(arguments_.program.front()),
                                              arguments_.view, std::strerror(error))));
      co_return error == ENOENT ? kNotFound : kCannotRun;
    }
    child_ = child;
    if (is_done_.is_set()) kill(child, SIGTERM);
    int status = 0;
    while (waitpid(child, &status, WNOHANG) == 0)
      co_await child_changed_.wait();
    child_ = 0;
    co_return WIFSIGNALED(status) ? kKilled + WTERMSIG(status) : WEXITSTATUS(status);
  }

  /// A program decides by itself what a signal means. It has had those of the terminal already.
  void take_signal(int signal) {
    if (signal == SIGCHLD) return child_changed_.notify_all();
    if (child_ == 0) {
      device_.abort(Error(EINTR, fmt::format("interrupted by signal {}", signal), ErrorKind::device));
      return is_done_.set();
    }
    const FileDescriptor terminal(open("/dev/tty", O_RDONLY | O_CLOEXEC));
    if ((signal != SIGINT && signal != SIGQUIT) || tcgetpgrp(terminal.get()) != getpgrp()) kill(child_, signal);
  }

  Task<int> check() {
    ProgressBar bar(loop_.clock(), isatty(STDERR_FILENO) != 0);
    std::vector<std::string> problems;
    fsck::Findings findings([&problems](const fsck::Finding& finding) {
      // A live volume has them whenever a deleted file is open.
      if (finding.kind != fsck::Kind::unlinked_inode) problems.push_back(finding.problem);
      return fsck::Outcome::told;
    });
    fsck::CheckOptions options;
    options.progress = std::bind_front(&ProgressBar::update, &bar);
    const Result<fsck::CheckReport> report =
        co_await fsck::check_volume(loop_.executor(), device_, findings, std::move(options), Logger(log_));
    bar.clear();
    // fsck would report a failed read as damage.
    if (const Result<> held = co_await device_.finish(); !held)
      co_return report_failure(held.error().within(live_ + ": the check is incomplete"));
    if (!report) co_return report_failure(report.error());
    for (const std::string& problem : problems)
      fmt::print("{}\n", problem);
    if (problems.empty() && report->complete) {
      fmt::print("{}: no errors in {} and {}\n", live_, counted(report->inodes, "inode"),
                 counted(report->directories, "directory", "directories"));
      co_return 0;
    }
    fmt::print("{}: {} found; to repair the volume, unmount it on all nodes and run fsck.corral\n", live_,
               counted(problems.size(), "error"));
    co_return kErrorsFound;
  }

  const SnapshotArguments arguments_;
  const std::string live_;
  FileDescriptor starter_;
  SystemLogSink log_;
  EventLoop loop_;
  HelperThreads helpers_{loop_, 1};
  SnapshotDevice device_;
  std::vector<std::unique_ptr<EventLoop::Watch>> signals_;
  pid_t child_ = 0;
  Signal child_changed_{loop_.executor()};
  Event is_done_{loop_.executor()};
};

Result<> check_usage(const SnapshotArguments& arguments) {
  if (arguments.check && (!arguments.view.empty() || !arguments.program.empty()))
    return fail(EINVAL, "--check takes only the mount point");
  if (arguments.lacks_program) return fail(EINVAL, "a command must follow --");
  if (!arguments.check && arguments.view.empty())
    return fail(EINVAL, "name a directory for the view, as in: corral snapshot {} /mnt/view", arguments.mount_point);
  return {};
}

/// Like mount(8), it returns when the view is usable.
int run_in_background(SnapshotArguments arguments, const CorralMount& mount, StoreFile store) {
  auto [waiting, ready] = open_pipe();
  const pid_t child = waiting ? fork() : -1;
  if (child < 0) return report_failure(Error(errno, fmt::format("cannot start a process: {}", std::strerror(errno))));
  if (child == 0) {
    waiting = FileDescriptor();
    DescriptorTable::leave_out_standard_error();
    return SnapshotRun(std::move(arguments), mount, std::move(ready)).run(std::move(store));
  }
  ready = FileDescriptor();
  char byte = 0;
  if (TEMP_FAILURE_RETRY(read(waiting.get(), &byte, 1)) == 1) return 0;
  waitpid(child, nullptr, 0);
  return kFailed;
}

Result<int> run_snapshot(SnapshotArguments arguments) {
  if (geteuid() != 0) return fail(EPERM, "only root can take a snapshot");
  // A lasting view would keep its caller's locks and pipes.
  if (arguments.stays()) closefrom(STDERR_FILENO + 1);
  TRY(const CorralMount mount, mount_at(arguments.mount_point));
  if (!arguments.check) {
    TRY(arguments.view, ViewMount::prepare_directory(arguments.view, mount.directory));
  }
  TRY(StoreFile store, create_store_file(arguments.store, arguments.store_bytes));
  if (arguments.stays()) return run_in_background(std::move(arguments), mount, std::move(store));
  setenv("PWD", arguments.view.c_str(), 1);
  return SnapshotRun(std::move(arguments), mount, FileDescriptor()).run(std::move(store));
}

}  // namespace

void add_snapshot_command(CLI::App& app, std::optional<std::vector<std::string>> program, int& status) {
  const auto arguments = std::make_shared<SnapshotArguments>();
  arguments->lacks_program = program && program->empty();
  if (program) arguments->program = *std::move(program);
  CLI::App* command = app.add_subcommand("snapshot", "Mount a temporary, read-only view of a running volume");
  command->add_option("directory", arguments->mount_point, "Mount point of the volume")->required();
  command->add_option("view", arguments->view, "Where to mount the view");
  command->add_flag("--check", arguments->check, "Run the complete fsck on a snapshot, and mount nothing");
  command->add_option("--store", arguments->store, "Local directory for the old data (default /var/tmp)");
  command
      ->add_option("--store-size", arguments->store_bytes,
                   "The snapshot fails when its store exceeds this size (default: half of the free space there)")
      ->transform(byte_size());
  command
      ->add_option("-t,--timeout", arguments->timeout_seconds,
                   "Seconds for which writers may be paused while the nodes write back (default 10)")
      ->transform(time_in_seconds())
      ->check(CLI::Range(1U, 86400U));
  command->footer(
      "The snapshot lasts until the view is unmounted, or as long as a command:\n"
      "  corral snapshot /mydata /mnt/view -- restic backup .");
  command->callback([arguments, &status] {
    if (const Result<> valid = check_usage(*arguments); !valid) throw CLI::ValidationError(valid.error().message());
    const Result<int> done = run_snapshot(*arguments);
    status = done ? *done : report_failure(done.error());
  });
}

}  // namespace corral
