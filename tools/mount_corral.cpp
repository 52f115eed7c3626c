/// mount.corral: mounts a volume. What `mount -t corral` and fstab call; see docs/man/mount.corral.8.
#include <array>
#include <climits>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>

#include <CLI/CLI.hpp>
#include <fcntl.h>
#include <fmt/ranges.h>
#include <sys/auxv.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/async/queued_log_sink.h"
#include "base/disk/dm/device_mapper.h"
#include "base/disk/iscsi/iscsi_name.h"
#include "base/disk/open_device.h"
#include "base/disk/return_lock.h"
#include "base/memory/memory_lock.h"
#include "base/memory/memory_reserve.h"
#include "base/process/companion_process.h"
#include "base/process/descriptor_limit.h"
#include "base/process/descriptor_message.h"
#include "base/process/descriptor_table.h"
#include "base/process/process_state.h"
#include "base/process/trusted_program.h"
#include "dlm/cluster/program_version.h"
#include "fs/mount/handover/crash_report.h"
#include "fs/mount/handover/this_program.h"
#include "fs/mount/handover/upgrade_check.h"
#include "fs/mount/host/dead_mount.h"
#include "fs/mount/host/systemd/own_scope.h"
#include "fs/mount/lifecycle/first_look.h"
#include "fs/mount/lifecycle/mount_service.h"
#include "fs/mount/lifecycle/mounted_volume.h"
#include "fs/mount/lifecycle/single_node_crash.h"
#include "fs/mount/options/dropped_options.h"
#include "fs/mount/options/volume_options.h"
#include "fs/mount/users/lock_holders.h"
#include "fs/mount/users/scan_commands.h"
#include "fs/services/guard_process.h"
#include "tools/input/typed_input.h"

namespace {

using namespace corral;

/// Exit codes of mount(8).
constexpr int kUsage = 1;
constexpr int kSystem = 2;
constexpr int kFailed = 32;

constexpr const char* kProgram = "mount.corral";
/// The longest waits for a stalled log. The first is well below the shortest lease.
constexpr std::chrono::milliseconds kLastWordsOnTerminal{100};
constexpr std::chrono::milliseconds kLastWords{2000};
/// The heap's part holds the minimal caches and the requests in flight. The wait is bounded, because the process that
/// has the memory may be waiting for this mount.
constexpr MemoryReserveSettings kMemoryReserve{
    .heap_bytes = 48U << 20, .kernel_bytes = 16U << 20, .patience = std::chrono::seconds(30)};

void complain(const std::string& message) {
  fmt::print(stderr, "{}: {}\n", kProgram, message);
}

/// The kernel may have to write our pages to get memory for us, and must not kill us to get it: a filesystem that dies
/// takes its users along. Both need privileges that root may lack in a container; then we go on without.
void stay_alive() {
#ifdef PR_SET_IO_FLUSHER
  prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);
#endif
  std::ofstream("/proc/self/oom_score_adj") << -1000;
}

/// The last process of a mount namespace unmounts the volume as it exits, and fuseblk then waits for a reply to
/// DESTROY. The kernel runs that unmount before the release of /dev/fuse, because do_exit() queues it later and
/// task_work_run() takes the newest work first. In a killed container no guard is left to abort the connection. The
/// release of a descriptor of the namespace queues the unmount for the next batch. That descriptor waits in a socket,
/// so the unmount also follows the release of a /dev/fuse that the supervisor has not yet taken from its own socket.
void hold_mount_namespace() {
  const FileDescriptor own(open("/proc/self/ns/mnt", O_RDONLY | O_CLOEXEC));
  const auto [sender, receiver] = open_socket_pair();
  if (DescriptorMessage<char, 1>{.descriptors = {own.get()}}.send(sender.get()))
    std::ignore = fcntl(receiver.get(), F_DUPFD_CLOEXEC, STDERR_FILENO + 1);  // never closed
}

/// An ordinary user's mount has no heartbeats.
void lock_memory(const Logger& log) {
  if (geteuid() != 0) return;
  if (const Result<> locked = lock_process_memory(); !locked)
    log.warning("{}; swapping can delay heartbeats, and get this node fenced", locked.error().describe());
}

/// For the handler of signals in the process that has started the daemon.
volatile std::sig_atomic_t daemon_process = 0;
volatile std::sig_atomic_t passed_on = 0;

/// The daemon has a session of its own, which the terminal's signals do not reach.
void pass_signals_on(pid_t daemon) {
  daemon_process = daemon;
  for (const int signal : {SIGINT, SIGTERM}) {
    const auto before = std::signal(signal, [](int received) {
      passed_on = received;
      kill(daemon_process, SIGTERM);
    });
    if (before == SIG_IGN) std::signal(signal, SIG_IGN);
  }
}

/// The way a daemon tells the program that started it how the mounting went. If that program is ended first, the
/// mounting is called off.
class Starter {
 public:
  /// In the child; in the parent waits for the child's word and exits.
  static Starter fork_daemon();
  /// The mount is usable: the starter exits with 0, and this process leaves its terminal and folder.
  void succeeded();
  /// In a child of this process, which does not report.
  void forget() const { close(descriptor_); }
  /// Errors are on stderr already.
  [[noreturn]] void failed(int code);

 private:
  explicit Starter(int descriptor) : descriptor_(descriptor) {}
  void report(int code) const;
  int descriptor_;
};

Starter Starter::fork_daemon() {
  std::array<int, 2> ends{};
  const pid_t parent = getpid();
  const pid_t child = pipe2(ends.data(), O_CLOEXEC) == 0 ? fork() : -1;
  if (child < 0) {
    complain(fmt::format("cannot start a process: {}", strerror(errno)));
    std::exit(kSystem);
  }
  if (child == 0) {
    close(ends[0]);
    setsid();
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    if (getppid() != parent) std::exit(kFailed);
    return Starter(ends[1]);
  }
  close(ends[1]);
  pass_signals_on(child);
  unsigned char code = 0;
  if (read(ends[0], &code, 1) == 1 && passed_on == 0) std::exit(code);
  int status = 0;
  waitpid(child, &status, 0);
  if (passed_on != 0) {
    // A shell goes on with its script unless the command has died of the signal.
    std::signal(passed_on, SIG_DFL);
    raise(passed_on);
  }
  complain(WIFSIGNALED(status) ? fmt::format("killed by signal {}", WTERMSIG(status)) : "exited without mounting");
  std::exit(kFailed);
}

void Starter::report(int code) const {
  auto byte = static_cast<unsigned char>(code);
  [[maybe_unused]] ssize_t written = write(descriptor_, &byte, 1);
}

void leave_terminal() {
  if (chdir("/") != 0) complain(fmt::format("/: {}", strerror(errno)));
  silence_standard_streams();
}

void Starter::succeeded() {
  prctl(PR_SET_PDEATHSIG, 0);
  leave_terminal();
  report(0);
  close(descriptor_);
}

void Starter::failed(int code) {
  report(code);
  _exit(code);
}

struct CommandLine {
  MountArguments arguments;
  std::vector<std::string> words;         ///< all of it
  std::optional<Result<bool>> clustered;  ///< after the first look at the volume
  std::vector<JobProcess> killed;         ///< the lock holders of an earlier mount
  ReturnLock return_lock;                 ///< until the mount is usable
  std::optional<SavedMount> crashed;      ///< the single-node mount that this one replaces by itself
  FileDescriptor claim;                   ///< that mount's superblock, if it still has the device
  bool foreground = false;
  bool verbose = false;
};

/// Exits with a message if it cannot be used.
CommandLine parse(int argc, char** argv) {
  CommandLine line;
  line.words.assign(argv, argv + argc);
  std::vector<std::string> options;
  std::string unused;
  bool ignored = false;
  CLI::App app("Mounts a GFS2 volume.", kProgram);
  app.set_version_flag("-V,--version", cluster::program_version(kProgram));
  app.add_option("device", line.arguments.device, "block device, image file or iscsi://host[:port]/target/lun")
      ->required();
  app.add_option("directory", line.arguments.directory, "mount point")->required();
  app.add_option("-o", options, "mount options, separated by commas")->allow_extra_args(false);
  app.add_flag("-f", line.foreground, "stay in the foreground and log to stderr; from mount(8), a dry run");
  app.add_flag("-v", line.verbose, "log more messages");
  app.add_flag("-n,-s", ignored, "ignored, for mount(8)");
  app.add_option("-t", unused, "ignored, for mount(8)");
  app.add_option("-N", unused, "refused, for mount(8)")->check([](const std::string&) {
    return "cannot mount in another namespace; run mount there with nsenter --mount --pid";
  });
  app.footer(
      "Common mount options (man mount.corral has all):\n"
      "  node=NAME, addr=ADDRESS, port=NUMBER   how the other nodes know this one\n"
      "  lockproto=lock_nolock                  mount alone, without a cluster\n"
      "  onloss=wait                            let VM disks survive a fence or crash\n"
      "  cache=SIZE, metrics=ADDRESS, quota=on, services, map, discard, noatime, ro");
  normalize_input(app);
  try {
    app.parse(argc, argv);
    line.arguments.given = fmt::format("{}", fmt::join(options, ","));
    if (Result<> added = line.arguments.add_options(line.arguments.given); !added) {
      complain(added.error().message());
      std::exit(kUsage);
    }
  } catch (const CLI::ParseError& error) {
    std::exit(app.exit(error) == 0 ? 0 : kUsage);
  }
  return line;
}

/// The command line of mount(8), or nothing if this process is not its helper.
std::vector<std::string> calling_mount_command() {
  std::vector<std::string> words = words_of_process(getppid(), "cmdline");
  if (!words.empty() && std::filesystem::path(words.front()).filename() != "mount") words.clear();
  return words;
}

/// They go first, so that the options that mount(8) has passed on still win. A successor gets them with the words.
Result<> add_dropped_options(CommandLine& line, const std::vector<std::string>& mount_command) {
  const std::string dropped =
      mount_command.empty() ? "" : find_dropped_options(mount_command, line.arguments.directory);
  if (dropped.empty()) return {};
  line.words.insert(line.words.begin() + 1, {"-o", dropped});
  line.arguments.given = dropped + ',' + line.arguments.given;
  TRY(line.arguments, with_volume_options(line.arguments, ""));
  return {};
}

Result<std::string> absolute(const std::string& path) {
  std::array<char, PATH_MAX> buffer{};
  if (realpath(path.c_str(), buffer.data()) == nullptr) return fail(errno, "{}: {}", path, strerror(errno));
  return std::string(buffer.data());
}

/// Returns whether the volume is mounted as a cluster node.
Result<bool> add_volume_options(MountArguments& arguments) {
  TRY(const FirstLook look, take_first_look(arguments));
  Result<MountArguments> both = with_volume_options(arguments, look.volume_options);
  if (!both)
    return fail(EINVAL,
                "{0}: {1}; a newer release may have stored it: upgrade, or run corral config set {0} mount-options",
                arguments.device, both.error().describe());
  arguments = *std::move(both);
  return look.clustered;
}

/// An error waits until the mount starts, so that a dead mount is covered first.
void look_at_volume(CommandLine& line) {
  if (!line.clustered) line.clustered = add_volume_options(line.arguments);
}

/// Returns true if the mount point had a dead mount. It cannot be examined then, and its path is canonical.
Result<bool> clear_earlier_mount(CommandLine& line) {
  MountArguments& arguments = line.arguments;
  if (arguments.remount) return false;
  // realpath(3) would check a trailing slash with a call that fails on a dead mount.
  const std::string typed = std::filesystem::absolute(arguments.directory + "/").lexically_normal().parent_path();
  const std::string directory = absolute(typed).value_or(typed);
  if (KernelMount::is_mounted_on(arguments.device, directory)) return false;
  if (!KernelMount::find_mount_elsewhere(arguments.device, directory)) look_at_volume(line);
  SystemLogSink log(kProgram, LogLevel::info, true, !line.foreground);
  TRY_VOID(outlast_earlier_holders(arguments, {}, Logger(log), line.killed));
  TRY(const bool was_dead, cover_dead_mounts(directory, arguments.device, Logger(log)));
  if (!was_dead) return false;
  complain(fmt::format("{}: replacing a dead mount", arguments.directory));
  arguments.directory = directory;
  return true;
}

Result<> check_places(CommandLine& line) {
  MountArguments& arguments = line.arguments;
  TRY(arguments.device, absolute_device_name(arguments.device));
  if (!arguments.remount) line.return_lock = ReturnLock::hold_off(arguments.device);
  TRY(const bool is_covered, clear_earlier_mount(line));
  if (is_covered) return {};
  TRY(arguments.directory, absolute(arguments.directory));
  struct stat status{};
  if (stat(arguments.directory.c_str(), &status) != 0)
    return fail(errno, "{}: {}", arguments.directory, strerror(errno));
  if (!S_ISDIR(status.st_mode)) return fail(ENOTDIR, "{}: not a directory", arguments.directory);
  return {};
}

/// For `mount --fake`. It opens nothing, so it cannot tell whether the volume would mount.
Result<> check_without_mounting(const MountArguments& arguments) {
  if (arguments.remount) return {};
  TRY_VOID(absolute_device_name(arguments.device));
  TRY_VOID(absolute(arguments.directory));
  return {};
}

int exit_code_of(const Result<>& result) {
  if (!result) complain(result.error().describe());
  return result ? 0 : kFailed;
}

int run(CommandLine line, std::optional<Starter> starter, std::unique_ptr<Inheritance> inheritance = nullptr) {
  stay_alive();
  raise_descriptor_limit();
  handle_fatal_signals(!line.foreground);
  if (starter) DescriptorTable::leave_out_standard_error();
  hold_mount_namespace();
  LogLevel level = line.verbose || line.arguments.filesystem.debug ? LogLevel::debug : LogLevel::info;
  QueuedLogSink log(std::make_unique<SystemLogSink>(kProgram, level, true, !line.foreground));
  bool usable = false;
  const auto finish = [&](int status) {
    const bool is_flushed = log.flush(kLastWords);
    if (starter && !usable) starter->failed(status);
    // exit() would wait for the lock of stderr, which the stalled thread may hold.
    if (!is_flushed) _exit(status);
    return status;
  };
  std::function<void()> ready = [&] {
    usable = true;
    line.return_lock.release();
    log.flush(kLastWordsOnTerminal);
    if (starter) starter->succeeded();
  };
  SupervisorLink supervisor(inheritance ? inheritance->descriptor("supervisor") : FileDescriptor());
  if (inheritance && inheritance->crash() && !inheritance->saved().connection.volume.shared) {
    replace_crashed_mount(line.arguments, line.words, std::move(inheritance), supervisor, Logger(log),
                          [&log] { log.flush(kLastWords); });
    return finish(kFailed);
  }
  // An ordinary user's mount records no jobs.
  if (line.arguments.restarts && line.arguments.rejoin && !inheritance && geteuid() == 0) {
    if (const std::optional<int> status = supervise(line.words, Logger(log), ready, supervisor)) {
      return finish(*status);
    }
  }
  if (supervisor && !inheritance) {
    if (starter) std::exchange(starter, std::nullopt)->forget();
    ready = [&] {
      usable = true;
      line.return_lock.release();
      log.flush(kLastWordsOnTerminal);
      if (!line.foreground) leave_terminal();
    };
  }
  if (line.crashed) inheritance.reset();
  if (const Result<> possible = inheritance ? Result<>() : check_can_start_threads(); !possible) {
    log.write(LogLevel::error, possible.error().describe());
    return finish(kFailed);
  }
  keep_memory_reserve(kMemoryReserve);
  lock_memory(Logger(log));
  if (supervisor) set_map_owner(supervisor.process());
  Result<> done =
      MountService(std::move(line.arguments), log,
                   {line.words, std::move(supervisor), std::move(inheritance), line.clustered.value_or(false),
                    std::move(line.killed), std::move(line.crashed), std::move(line.claim)})
          .run(ready);
  if (!done && !usable) log.write(LogLevel::error, done.error().describe());
  return finish(done ? 0 : kFailed);
}

/// Such a node would be fenced at every shutdown, and lose its unsynced changes.
Result<> check_shutdown_order(const CommandLine& line) {
  const MountArguments& wanted = line.arguments;
  const bool uses_network = line.clustered.value_or(false).value_or(false) || IscsiName::is_one(wanted.device);
  if (!uses_network || !is_unmounted_after_network(wanted.directory).value_or(false)) return {};
  return fail(EINVAL,
              "{}: systemd would unmount this volume after it has stopped the network, which loses unsynced changes; "
              "add _netdev to its options in /etc/fstab or its mount unit, and run systemctl daemon-reload",
              wanted.directory);
}

/// A mount in its caller's unit is better than no mount.
void enter_own_scope(MountArguments& arguments, pid_t starter) {
  const Result<bool> needs_network = leave_callers_unit(arguments.directory, starter);
  arguments.needs_network |= needs_network.value_or(false);
  if (needs_network) return;
  SystemLogSink log(kProgram, LogLevel::info, true, true);
  Logger(log).warning("{}: the mount stays in its caller's systemd unit, and ends when that stops: {}",
                      arguments.directory, needs_network.error().describe());
}

/// Release 0.3.0 and older ones pass on none. They have the same handover version, so this is what refuses them.
Result<> inherit_options(MountArguments& arguments, const Inheritance& inheritance) {
  const FileDescriptor options = inheritance.descriptor("options");
  if (!options)
    return fail(EPROTO, "the mount runs release 0.3.0 or older; upgrade it to release 0.4.0 first, or unmount it");
  TRY(const std::string saved, read_stored_state(options.get()));
  TRY(arguments, restore_options(arguments, saved));
  return {};
}

/// The volume may have been converted while the return was waiting.
void prepare_return(CommandLine& line, Inheritance& inheritance, FileDescriptor lock) {
  const SavedMount& crashed = inheritance.saved();
  line.claim = inheritance.descriptor("claim");
  line.return_lock = ReturnLock::adopt(std::move(lock));
  line.crashed = crashed;
  line.arguments.needs_network |= UtabEntry::needs_network(crashed.kernel.utab_line);
  const Result<FirstLook> look = take_first_look(line.arguments);
  if (!look)
    line.clustered = std::unexpected(look.error());
  else if (look->clustered)
    line.clustered = fail(ESTALE, "{} now holds a cluster volume; mount it to use that", line.arguments.device);
}

/// The paths were resolved when the volume was first mounted.
int take_over(CommandLine line, std::unique_ptr<Inheritance> inheritance) {
  prctl(PR_SET_NAME, kProgram);
  line.arguments.device = inheritance->saved().device;
  line.arguments.directory = inheritance->saved().directory;
  if (const Result<> inherited = inherit_options(line.arguments, *inheritance); !inherited) {
    inheritance->give_back(inherited.error());
    return exit_code_of(inherited);
  }
  if (FileDescriptor lock = inheritance->descriptor(kReturnDescriptor))
    prepare_return(line, *inheritance, std::move(lock));
  return run(std::move(line), std::nullopt, std::move(inheritance));
}

}  // namespace

int main(int argc, char** argv) {
  reserve_standard_streams();
  if (argc == 2 && std::strcmp(argv[1], kServiceGuard) == 0) return run_service_guard();
  if (argc > 3 && std::strcmp(argv[1], kRunInScope) == 0) {
    complain(run_in_scope(argv[2], {argv + 3, argv + argc}).describe());
    return kSystem;
  }
  if (const auto status = run_scan_command(std::vector<std::string>(argv + 1, argv + argc))) return *status;
  if (argc == 2 && std::strcmp(argv[1], kCheckUpgrade) == 0) return run_upgrade_check();
  if (argc > 1 && std::strcmp(argv[1], kCheckHandover) == 0) {
    // Otherwise the refusal would first show during a recovery.
    const std::string hook = parse(argc - 1, argv + 1).arguments.node.recovery_hook.path;
    if (const Result<> trusted = check_program_trusted(hook); !trusted) return exit_code_of(trusted);
    if (getauxval(AT_SECURE) != 0) {
      complain("starting this program changes the credentials or the security domain, so it ignores a handover");
      return kFailed;
    }
    fmt::print("{}", describe_this_program());
    return 0;
  }
  Result<std::unique_ptr<Inheritance>> inheritance = Inheritance::take({argv, argv + argc});
  if (!inheritance) return exit_code_of(std::unexpected(inheritance.error()));
  CommandLine line = parse(argc, argv);
  line.arguments.finish();
  if (*inheritance) return take_over(std::move(line), *std::move(inheritance));
  const std::vector<std::string> mount_command = calling_mount_command();
  if (const Result<> added = add_dropped_options(line, mount_command); !added) return exit_code_of(added);
  // exec_helper() in libmount/src/context_mount.c passes --fake on as -f.
  if (line.foreground && !mount_command.empty()) return exit_code_of(check_without_mounting(line.arguments));
  if (const Result<> checked = check_places(line); !checked) return exit_code_of(checked);
  if (line.arguments.remount && geteuid() != 0) {
    complain("only root can change the options of a mount");
    return kUsage;
  }
  if (line.arguments.remount) return exit_code_of(remount(line.arguments));
  for (const std::string& remark : line.arguments.remarks)
    complain(remark);
  if (!line.arguments.without_effect.empty() && line.verbose)
    complain(fmt::format("options without effect: {}", fmt::join(line.arguments.without_effect, ", ")));
  const MountArguments& wanted = line.arguments;
  if (const auto first = KernelMount::find_mount_elsewhere(wanted.device, wanted.directory))
    return exit_code_of(mount_on_second_directory(wanted, *first));
  if (KernelMount::is_mounted_on(wanted.device, wanted.directory)) {
    complain(fmt::format("{} is mounted on {} already", wanted.device, wanted.directory));
    return exit_code_of(check_same_mount(wanted));
  }
  look_at_volume(line);
  if (const Result<> ordered = check_shutdown_order(line); !ordered) return exit_code_of(ordered);
  if (line.foreground) return run(std::move(line), std::nullopt);
  const pid_t starter_process = getpid();
  Starter starter = Starter::fork_daemon();
  enter_own_scope(line.arguments, starter_process);
  // The default size of the cache depends on the cgroup's memory limit.
  line.arguments = with_volume_options(line.arguments, line.arguments.volume_options).value_or(line.arguments);
  return run(std::move(line), starter);
}
