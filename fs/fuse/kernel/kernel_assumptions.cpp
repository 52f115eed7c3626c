#include "fs/fuse/kernel/kernel_assumptions.h"

#include <algorithm>
#include <array>
#include <csignal>
#include <cstring>
#include <new>
#include <string>

#include <fcntl.h>
#include <poll.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/file_descriptor.h"
#include "base/process/companion_process.h"
#include "fs/fuse/kernel/new_mount_api.h"
#include "fs/fuse/kernel/trial_server.h"

namespace corral {

namespace {
/// A trial that takes longer counts as not made.
constexpr int kLongestTrialMilliseconds = 20'000;

/// The application's side. Each test leaves i_size at the server's size, unless it fails.
class TrialCaller {
 public:
  using Notification = TrialBoard::Notification;

  TrialCaller(int root, TrialBoard& board)
      : board_(board),
        root_(root),
        file_(openat(root, "f", O_RDWR | O_CLOEXEC)),
        directory_(openat(root, "d", O_RDONLY | O_CLOEXEC)) {}
  bool is_ready() const { return file_ && directory_; }

  bool looks_up_at_each_use() {
    return causes(FUSE_LOOKUP, [this] { stat_name("f"); }) && causes(FUSE_LOOKUP, [this] { stat_name("absent"); }) &&
           causes(FUSE_LOOKUP, [this] { stat_name("absent"); });
  }
  bool invalidates_attributes() {
    size(AT_STATX_FORCE_SYNC);
    notify(Notification::file_attributes);
    return causes(FUSE_GETATTR, [this] { size(AT_STATX_SYNC_AS_STAT); });
  }
  bool peeks() {
    notify(Notification::file_attributes);
    return !causes(FUSE_GETATTR, [this] { size(AT_STATX_DONT_SYNC); });
  }
  bool invalidates_pages() {
    first_byte(file_);
    ++board_.content;
    notify(Notification::pages);
    return first_byte(file_) == board_.content;
  }
  bool marks_direct_io() {
    const FileDescriptor direct(openat(root_, "f", O_RDWR | O_DIRECT | O_CLOEXEC));
    const auto writes = [this](const FileDescriptor& file) {
      const char byte = board_.content;
      return pwrite(file.get(), &byte, 1, 0) == 1;
    };
    return first_byte(direct) != 0 && board_.had_lock_owner && writes(direct) && board_.had_lock_owner &&
           writes(file_) && !board_.had_lock_owner;
  }
  bool raises_size() {
    const char before = first_byte(file_);
    ++board_.size;
    notify(Notification::raise);
    return size(AT_STATX_DONT_SYNC) == board_.size && first_byte(file_) == before;
  }
  bool lowers_size() {
    board_.size -= 10;
    size(AT_STATX_FORCE_SYNC);
    return size(AT_STATX_DONT_SYNC) == board_.size;
  }
  bool discards_outdated_reply() {
    return discards_reply([this] { size(AT_STATX_FORCE_SYNC); });
  }
  bool sends_barrier() {
    const std::array<timespec, 2> times{{{.tv_sec = 0, .tv_nsec = 0}, {.tv_sec = 0, .tv_nsec = UTIME_OMIT}}};
    return futimens(file_.get(), times.data()) != 0 && errno == TrialBoard::kRefusal;
  }
  bool passes_directory_lock() {
    const bool was_sent = mkdirat(root_, "new", 0700) != 0 && errno == TrialBoard::kRefusal;
    await_notifier();
    return was_sent && board_.notifier_has_waited;
  }
  bool checks_permission() {
    stat_name("d");
    notify(Notification::root_attributes);
    return causes(FUSE_GETATTR, [this] { stat_name("d"); });
  }
  bool shows_path_walk() {
    notify(Notification::root_attributes);
    board_.inspects_caller = true;
    stat_name("d");
    board_.inspects_caller = false;
    return !board_.misjudged_caller;
  }
  bool expires_dentry() {
    stat_name("d");
    notify(Notification::root_attributes);
    board_.refuses_walk = board_.expires_dentry = true;
    const bool has_asked = causes(FUSE_LOOKUP, [this] { stat_name("d"); });
    board_.refuses_walk = board_.expires_dentry = false;
    return has_asked && causes(FUSE_LOOKUP, [this] { stat_name("d"); });
  }
  bool discards_outdated_entry() {
    return discards_reply([this] { stat_name("f"); });
  }
  bool invalidates_dentry() {
    stat_name("d");
    notify(Notification::dentry);
    return causes(FUSE_LOOKUP, [this] { stat_name("d"); });
  }
  bool awaits_write_back() {
    void* page = mmap(nullptr, 1, PROT_READ | PROT_WRITE, MAP_SHARED, file_.get(), 0);
    if (page == MAP_FAILED) return false;
    *static_cast<volatile char*>(page) = board_.content;
    sync_file_range(file_.get(), 0, 0,
                    SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER);
    board_.sync_has_returned = true;
    munmap(page, 1);
    return board_.sync_has_waited;
  }
  bool expires_outdated_setattr() {
    board_.invalidates_before_reply = true;
    const bool changed = fchmod(file_.get(), 0700) == 0;
    board_.invalidates_before_reply = false;
    return changed && causes(FUSE_GETATTR, [this] { size(AT_STATX_SYNC_AS_STAT); });
  }
  bool raises_size_after_copy() {
    off_t from = 0;
    auto to = static_cast<off_t>(board_.size);
    const bool copied = copy_file_range(file_.get(), &from, file_.get(), &to, 1, 0) == 1;
    return copied && size(AT_STATX_DONT_SYNC) == ++board_.size;
  }
  /// Starts the write-back of the dirty page at the EOF while a child's append to that page waits for its reply.
  bool unlocks_eof_page() {
    board_.sync_has_returned = true;
    const std::uint64_t eof = size(AT_STATX_DONT_SYNC);
    void* page = mmap(nullptr, eof + 1, PROT_READ | PROT_WRITE, MAP_SHARED, file_.get(), 0);
    if (page == MAP_FAILED) return false;
    // The child's exit must not write the page back.
    madvise(page, eof + 1, MADV_DONTFORK);
    auto* bytes = static_cast<volatile char*>(page);
    bytes[0] = board_.content;
    board_.holds_append = true;
    const pid_t child = fork();
    if (child == 0) _exit(pwrite(file_.get(), "+", 1, static_cast<off_t>(eof)) == 1 ? 0 : 1);
    int status = 1;
    while (child > 0 && !board_.append_is_pending && waitpid(child, &status, WNOHANG) == 0)
      usleep(20);
    const bool has_raced = board_.append_is_pending;
    sync_file_range(file_.get(), 0, 0, SYNC_FILE_RANGE_WRITE);
    board_.holds_append = false;
    if (has_raced) waitpid(child, &status, 0);
    zeroes_appends_ = has_raced && bytes[eof] == 0;
    munmap(page, eof + 1);
    return has_raced && !board_.append_has_blocked_caller;
  }
  bool zeroes_appends() const { return zeroes_appends_; }

 private:
  template <class Call>
  bool causes(std::uint32_t opcode, Call call) const {
    const std::uint32_t before = board_.requests[opcode];
    call();
    return board_.requests[opcode] != before;
  }
  template <class Call>
  bool discards_reply(Call call) {
    const std::uint64_t before = board_.size--;
    board_.invalidates_before_reply = true;
    call();
    board_.invalidates_before_reply = false;
    board_.size = before;
    return size(AT_STATX_DONT_SYNC) == before;
  }
  void stat_name(const char* name) const {
    struct statx found{};
    statx(root_, name, AT_STATX_DONT_SYNC, STATX_TYPE, &found);
  }
  std::uint64_t size(int how) const {
    struct statx found{};
    statx(file_.get(), "", AT_EMPTY_PATH | how, STATX_SIZE, &found);
    return found.stx_size;
  }
  static char first_byte(const FileDescriptor& file) {
    char byte = 0;
    return pread(file.get(), &byte, 1, 0) == 1 ? byte : '\0';
  }
  void notify(Notification notification) const {
    board_.notification = notification;
    fgetxattr(directory_.get(), "user.notify", nullptr, 0);
    await_notifier();
  }
  void await_notifier() const {
    while (board_.is_notifying)
      usleep(20);
  }

  TrialBoard& board_;
  const int root_;
  FileDescriptor file_;
  FileDescriptor directory_;
  bool zeroes_appends_ = false;
};

struct Test {
  bool (TrialCaller::*holds)();
  FailedAssumption otherwise;
  std::uint32_t least_minor = 0;  ///< the server assumes it from this protocol version on
};

constexpr auto kTests = std::to_array<Test>({
    {&TrialCaller::looks_up_at_each_use, {"uses a dentry whose timeout is 0", Fallback::refuse}},
    {&TrialCaller::invalidates_attributes, {"keeps attributes after NOTIFY_INVAL_INODE", Fallback::refuse}},
    {&TrialCaller::peeks, {"sends a GETATTR despite AT_STATX_DONT_SYNC", Fallback::refuse}},
    {&TrialCaller::invalidates_pages, {"keeps pages after NOTIFY_INVAL_INODE", Fallback::refuse}},
    {&TrialCaller::marks_direct_io, {"does not mark direct I/O by its lock owner", Fallback::refuse}},
    {&TrialCaller::raises_size, {"does not raise i_size for a NOTIFY_STORE without data", Fallback::refuse}},
    {&TrialCaller::lowers_size, {"does not lower i_size for a reply to GETATTR", Fallback::refuse}},
    {&TrialCaller::discards_outdated_reply, {"applies a reply to GETATTR after an invalidation", Fallback::refuse}},
    {&TrialCaller::sends_barrier, {"sends no SETATTR for utimensat(2)", Fallback::refuse}},
    {&TrialCaller::passes_directory_lock, {"takes no directory lock for NOTIFY_INVAL_ENTRY", Fallback::own_barrier}},
    {&TrialCaller::checks_permission, {"walks a directory without valid attributes", Fallback::no_leases}},
    {&TrialCaller::shows_path_walk, {"shows a path walk in /proc as another call", Fallback::no_leases}},
    {&TrialCaller::expires_dentry, {"does not revalidate a dentry after ESTALE", Fallback::no_leases}},
    {&TrialCaller::discards_outdated_entry,
     {"applies a LOOKUP's attributes after an invalidation", Fallback::no_leases}},
    {&TrialCaller::invalidates_dentry, {"keeps a dentry after NOTIFY_INVAL_ENTRY", Fallback::no_leases}},
    {&TrialCaller::awaits_write_back,
     {"calls a page clean before its write-back has ended", Fallback::older_kernel},
     protocol::kMinorOfPrune},
    {&TrialCaller::expires_outdated_setattr,
     {"caches a reply to SETATTR after an invalidation", Fallback::older_kernel},
     protocol::kMinorOfPrune},
    {&TrialCaller::raises_size_after_copy,
     {"does not raise i_size after COPY_FILE_RANGE", Fallback::no_copy_range},
     protocol::kMinorOfLinux61},
    {&TrialCaller::unlocks_eof_page, {"keeps the page at the EOF locked during an append", Fallback::direct_writers}},
});

struct TrialOutcome {
  int error = 0;
  std::uint32_t failed = 0;  ///< a bit for each test
  bool zeroes_appends = false;
};

TrialOutcome run_tests(int root, TrialBoard& board) {
  TrialCaller caller(root, board);
  if (!caller.is_ready()) return {.error = errno};
  TrialOutcome outcome;
  for (std::size_t number = 0; number < kTests.size(); ++number) {
    const Test& test = kTests[number];
    if (board.minor >= test.least_minor && !(caller.*test.holds)()) outcome.failed |= 1U << number;
  }
  outcome.zeroes_appends = caller.zeroes_appends();
  return outcome;
}

FileDescriptor mount_trial(int device) {
  return mount_detached("fuse", {{"source", "corral-trial"},
                                 {"fd", std::to_string(device)},
                                 {"rootmode", "40000"},
                                 {"user_id", std::to_string(geteuid())},
                                 {"group_id", std::to_string(getegid())},
                                 {"default_permissions", ""}});
}

/// Runs in the child.
TrialOutcome mount_and_test() {
  void* memory = mmap(nullptr, sizeof(TrialBoard), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (memory == MAP_FAILED) return {.error = errno};
  TrialBoard& board = *new (memory) TrialBoard{.size = 100, .content = 'a'};
  FileDescriptor device(open("/dev/fuse", O_RDWR | O_CLOEXEC));
  FileDescriptor root = device ? mount_trial(device.get()) : FileDescriptor();
  if (!root) return {.error = errno};
  const FileDescriptor own_stat(open("/proc/self/stat", O_RDONLY | O_CLOEXEC));
  const pid_t server = fork();
  if (server < 0) return {.error = errno};
  if (server == 0) {
    root = FileDescriptor();
    serve_trial(device.get(), own_stat.get(), board);
    _exit(0);
  }
  device = FileDescriptor();
  const TrialOutcome outcome = run_tests(root.get(), board);
  root = FileDescriptor();
  // A server that was killed has made the calls fail.
  int status = 0;
  return waitpid(server, &status, 0) == server && status == 0 ? outcome : TrialOutcome{.error = ECHILD};
}
}  // namespace

std::string_view describe(Fallback fallback) {
  switch (fallback) {
    case Fallback::no_leases:
    case Fallback::own_barrier:
      return "each use of a name costs a LOOKUP";
    case Fallback::older_kernel:
      return "pages and attributes are handled as for Linux 6.12, which is slower";
    case Fallback::no_copy_range:
      return "copy_file_range(2) copies by read and write";
    case Fallback::direct_writers:
      return "files that are opened for writing on a cluster mount bypass the page cache";
    case Fallback::refuse:
      break;
  }
  return "a cluster mount would show stale data, and is refused; boot another kernel, and report this one";
}

Result<KernelTrial> KernelTrial::run() {
  auto [reader, writer] = open_pipe();
  if (!reader) return fail(errno);
  const pid_t child = fork();
  if (child < 0) return fail(errno);
  if (child == 0) {
    const int result = become_companion("corral-trial", writer.get());
    setpgid(0, 0);
    static_cast<void>(std::signal(SIGCHLD, SIG_DFL));
    const TrialOutcome outcome = mount_and_test();
    _exit(write(result, &outcome, sizeof(outcome)) > 0 ? 0 : 1);
  }
  writer = FileDescriptor();
  pollfd wanted{.fd = reader.get(), .events = POLLIN, .revents = 0};
  TrialOutcome outcome{.error = ECHILD};
  if (TEMP_FAILURE_RETRY(poll(&wanted, 1, kLongestTrialMilliseconds)) > 0) {
    std::ignore = read(reader.get(), &outcome, sizeof(outcome));
  } else {
    outcome.error = ETIMEDOUT;
    kill(-child, SIGKILL);
  }
  TEMP_FAILURE_RETRY(waitpid(child, nullptr, 0));
  if (outcome.error != 0) return fail(outcome.error);
  KernelTrial trial;
  trial.failed_ = outcome.failed;
  trial.zeroes_appends_ = outcome.zeroes_appends;
  return trial;
}

std::vector<FailedAssumption> KernelTrial::failures() const {
  std::vector<FailedAssumption> found;
  for (std::size_t number = 0; number < kTests.size(); ++number)
    if ((failed_ >> number & 1) != 0) found.push_back(kTests[number].otherwise);
  return found;
}

bool KernelTrial::needs(Fallback fallback) const {
  const std::vector<FailedAssumption> found = failures();
  return std::ranges::find(found, fallback, &FailedAssumption::fallback) != found.end();
}

}  // namespace corral
