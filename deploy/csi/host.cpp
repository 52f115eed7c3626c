#include "deploy/csi/host.h"

#include <algorithm>
#include <array>
#include <csignal>
#include <filesystem>
#include <fstream>
#include <map>

#include <fcntl.h>
#include <sched.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/wait.h>

#include "base/mount_table.h"
#include "base/process/process_start.h"
#include "deploy/csi/files.h"
#include "deploy/csi/status.h"

namespace corral::csi {

namespace {

constexpr int kCannotStart = 127;

/// The cgroup of a process in each hierarchy. The key lists the hierarchy's controllers, and is empty for cgroup2.
std::map<std::string, std::string> cgroups_of(pid_t process) {
  std::map<std::string, std::string> cgroups;
  std::ifstream file(fmt::format("/proc/{}/cgroup", process));
  for (std::string id, controllers, path;
       std::getline(file, id, ':') && std::getline(file, controllers, ':') && std::getline(file, path);)
    cgroups[controllers] = path;
  return cgroups;
}

bool is_hierarchy(const MountEntry& mount, const std::string& controllers) {
  if (controllers.empty()) return mount.type == "cgroup2";
  return mount.type == "cgroup" && ("," + mount.options + ",").contains("," + controllers + ",");
}

Result<> install_program(const FileDescriptor& from, const FileDescriptor& to, const std::string& name) {
  const FileDescriptor source(openat(from.get(), name.c_str(), O_RDONLY | O_CLOEXEC));
  if (!source) return fail_errno("{} must be in the directory of corral-csi", name);
  TRY(const std::string contents, read_all(source));
  // An unchanged program keeps its inode, which tells that a running mount needs no upgrade.
  if (const auto installed = open_below(to, name, O_RDONLY); installed && read_all(*installed) == contents) return {};
  return replace_file(to, name, contents, 0700);
}

/// Hardened hosts mount /var with noexec. The exception is this one directory, which only root can enter.
Result<> allow_execution(const std::string& directory) {
  const char* path = directory.c_str();
  struct statvfs status{};
  if ((mkdir(path, 0700) != 0 && errno != EEXIST) || statvfs(path, &status) != 0) return fail_errno("{}", path);
  if ((status.f_flag & ST_NOEXEC) == 0) return {};
  if (mount(path, path, nullptr, MS_BIND, nullptr) != 0 ||
      mount(nullptr, path, nullptr, MS_REMOUNT | MS_BIND | MS_NOSUID | MS_NODEV, nullptr) != 0)
    return fail_errno("choose a --state-directory without noexec: remounting {}", path);
  return {};
}

[[noreturn]] void exit_child(std::string_view message) {
  [[maybe_unused]] const ssize_t written = write(STDERR_FILENO, message.data(), message.size());
  _exit(kCannotStart);
}

/// Runs between fork() and exec in a process that had threads, so it must not allocate.
[[noreturn]] void become(const Command& command, char* const* words, const std::vector<FileDescriptor>& cgroups,
                         const std::array<FileDescriptor, 3>& standard, pid_t driver) {
  for (int number = 0; number < 3; ++number)
    dup2(standard[number].get(), number);
  if (command.inherited >= 0) fcntl(command.inherited, F_SETFD, 0);
  for (const FileDescriptor& cgroup : cgroups)
    if (write(cgroup.get(), "0", 1) != 1) exit_child("cannot move a process from the pod's cgroup to the host's");
  if (command.ends_with_driver && (prctl(PR_SET_PDEATHSIG, SIGTERM) != 0 || getppid() != driver)) _exit(kCannotStart);
  if (command.outlives_pod) setsid();
  sigset_t none;
  sigemptyset(&none);
  sigprocmask(SIG_SETMASK, &none, nullptr);
  execvp(words[0], words);
  exit_child("cannot execute the program; is its filesystem mounted with noexec?");
}

}  // namespace

Result<> enter_namespaces_of(pid_t init) {
  std::vector<std::pair<const char*, FileDescriptor>> namespaces;
  for (const char* kind : {"cgroup", "ipc", "uts", "net", "mnt"}) {
    const std::string path = fmt::format("/proc/{}/ns/{}", init, kind);
    FileDescriptor file(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    if (!file) return fail_errno("the container must be privileged and have hostPID: {}", path);
    namespaces.emplace_back(kind, std::move(file));
  }
  for (const auto& [kind, file] : namespaces)
    if (setns(file.get(), 0) != 0)
      return fail_errno("the container must be privileged: joining the {} namespace", kind);
  return {};
}

Result<> Host::prepare(const FileDescriptor& programs) {
  std::error_code error;
  std::filesystem::create_directories(state_directory_, error);
  // The mount table has canonical paths.
  const std::string canonical = error ? "" : std::filesystem::canonical(state_directory_, error);
  if (error) return fail(error.value(), "{}: {}", state_directory_, error.message());
  state_directory_ = canonical;
  lock_ = FileDescriptor(open(state_directory_.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (!lock_) return fail_errno("{}", state_directory_);
  if (flock(lock_.get(), LOCK_EX | LOCK_NB) != 0)
    return fail(EBUSY, "{}: another corral-csi is running on this host", state_directory_);
  for (const char* name : {"volumes", "staging", "controller", "published", "views", "chap"})
    if (const auto made = make_directory(lock_, name); !made) return std::unexpected(made.error());
  TRY_VOID(allow_execution(path("bin")));
  const FileDescriptor bin(open(path("bin").c_str(), O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC));
  if (!bin) return fail_errno("{}", path("bin"));
  for (const char* name : {"mount.corral", "corral", "mkfs.corral", "fsck.corral", "corral-csi"})
    TRY_VOID(install_program(programs, bin, name));
  // The keeper has a name of its own, so that nobody kills it in place of the driver.
  if (symlinkat("corral-csi", bin.get(), "corral-keeper") != 0 && errno != EEXIST)
    return fail_errno("creating {}", program("corral-keeper"));
  if (const Result<> tried = run({.words = {program("mount.corral"), "--version"}}); !tried)
    return std::unexpected(tried.error().within("choose another --state-directory: " + path("bin")));
  return {};
}

bool Host::has_systemd() const {
  // The test of sd_booted(3).
  return init_ != 0 && access("/run/systemd/system", F_OK) == 0;
}

/// A runtime ends a container that shares the host's PID namespace by killing everything in its cgroup.
Result<std::vector<FileDescriptor>> Host::open_host_cgroups() const {
  std::vector<FileDescriptor> files;
  if (init_ == 0) return files;
  const std::vector<MountEntry> mounts = read_mount_table();
  std::map<std::string, std::string> own = cgroups_of(getpid());
  for (const auto& [controllers, cgroup] : cgroups_of(init_)) {
    if (own[controllers] == cgroup) continue;
    const auto mount = std::ranges::find_if(
        mounts, [&](const MountEntry& entry) { return entry.root == "/" && is_hierarchy(entry, controllers); });
    if (mount == mounts.end()) return fail(ENOENT, "the host has not mounted the hierarchy of its cgroup {}", cgroup);
    const std::string procs = mount->directory + cgroup + "/cgroup.procs";
    files.emplace_back(open(procs.c_str(), O_WRONLY | O_CLOEXEC));
    if (!files.back()) return fail_errno("leaving the pod's cgroup: {}", procs);
  }
  return files;
}

Result<CommandOutput> Host::capture(const Command& command) const {
  std::vector<FileDescriptor> cgroups;
  if (command.outlives_pod) {
    TRY(cgroups, open_host_cgroups());
  }
  // A daemon would keep a pipe open, and writing to it after the driver's death would raise SIGPIPE.
  const std::array<FileDescriptor, 3> standard{FileDescriptor(open("/dev/null", O_RDONLY | O_CLOEXEC)),
                                               FileDescriptor(memfd_create("output", MFD_CLOEXEC)),
                                               FileDescriptor(memfd_create("errors", MFD_CLOEXEC))};
  std::vector<char*> words = pointers_to(command.words);

  const pid_t driver = getpid();
  const pid_t child = standard[0] && standard[1] && standard[2] ? fork() : -1;
  if (child < 0) return fail_errno("starting {}", command.words[0]);
  if (child == 0) become(command, words.data(), cgroups, standard, driver);
  int status = 0;
  while (waitpid(child, &status, 0) < 0)
    if (errno != EINTR) return fail_errno("waiting for {}", command.words[0]);

  CommandOutput done{WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status), {}, {}};
  TRY(done.output, read_all(standard[1]));
  TRY(done.errors, read_all(standard[2]));
  done.errors.erase(done.errors.find_last_not_of('\n') + 1);
  std::ranges::replace(done.errors, '\n', ' ');
  return done;
}

Result<> Host::run(const Command& command) const {
  TRY(const CommandOutput done, capture(command));
  if (done.status == 0) return {};
  return refuse(Status::unavailable, "{} exited with {}: {}",
                std::filesystem::path(command.words[0]).filename().string(), done.status, done.errors);
}

}  // namespace corral::csi
