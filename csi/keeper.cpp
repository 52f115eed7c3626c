#include "csi/keeper.h"

#include <algorithm>
#include <csignal>
#include <fstream>

#include <fcntl.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/signalfd.h>

#include "base/check.h"
#include "base/descriptor_message.h"
#include "base/parse_number.h"
#include "control/unix_address.h"
#include "csi/claim_mounts.h"
#include "csi/claims.h"
#include "csi/files.h"
#include "csi/status.h"

namespace corral::csi {

namespace {

using OneDescriptor = DescriptorMessage<char, 1>;

/// This only delays a rejoin, which waits for the keeper.
constexpr int kKeeperPauseMs = 250;

std::string keeper_socket(const FileDescriptor& directory, dev_t device) {
  return fmt::format("{}/keeper-{}", path_of(directory), device);
}

struct KeeperProcess {
  std::string directory;
  dev_t device;
  FileDescriptor queue;
  FileDescriptor listener;

  /// Returns true if the locks are no longer needed. It does not wait for the driver, which may be waiting for it.
  Result<bool> finish(bool lost, const Logger& log) {
    const Result<PublishedClaims> published = PublishedClaims::lock(directory, PublishedClaims::Wait::no);
    if (!published && published.error().code() == EWOULDBLOCK) return false;
    if (int bytes = 0; ioctl(queue.get(), FIONREAD, &bytes) == 0 && bytes == 0) return true;
    if (!published && !is_in_use({device, ""})) return true;
    if (!published) return std::unexpected(published.error());
    for (const auto& [name, use] : published->all()) {
      if (use == Use::shared) continue;
      const Subtree claim{device, data_path(name)};
      if (lost) {
        TRY_VOID(revoke_access(claim, Cover::fenced, log));
      } else if (is_in_use(claim)) {
        return false;
      }
    }
    unlink(keeper_socket(published->directory(), device).c_str());
    queue = FileDescriptor();
    return true;
  }

  [[noreturn]] void serve(const FileDescriptor& signals) {
    SystemLogSink sink("corral-keeper", LogLevel::info, false, true);
    const Logger log(sink);
    const FileDescriptor mounts(open("/proc/self/mountinfo", O_RDONLY | O_CLOEXEC));
    bool lost = false;
    for (std::string logged;;) {
      std::array<pollfd, 3> events{
          {{listener.get(), POLLIN, 0}, {lost ? -1 : signals.get(), POLLIN, 0}, {mounts.get(), POLLPRI, 0}}};
      poll(events.data(), events.size(), kKeeperPauseMs);
      if (const FileDescriptor driver(accept4(listener.get(), nullptr, nullptr, SOCK_CLOEXEC)); driver)
        OneDescriptor{.descriptors = {queue.get()}}.send(driver.get());
      lost = lost || events[1].revents != 0 || has_lost_incarnation(device);
      const Result<bool> done = finish(lost, log);
      if (done.value_or(false)) _exit(0);
      if (!done && std::exchange(logged, done.error().describe()) != done.error().describe())
        log.error("{}; a fenced mount cannot rejoin until this is repaired", logged);
    }
  }
};

}  // namespace

Result<std::optional<Keeper>> Keeper::find(const PublishedClaims& published, dev_t device) {
  TRY(const UnixAddress address, UnixAddress::of(keeper_socket(published.directory(), device)));
  const FileDescriptor link(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
  if (connect(link.get(), address.get(), address.length()) != 0) {
    if (errno == ENOENT || errno == ECONNREFUSED) return std::nullopt;
    return fail_errno("connecting to corral-keeper");
  }
  const std::optional<OneDescriptor> reply = OneDescriptor::receive(link.get(), 0);
  if (!reply) return refuse(Status::unavailable, "corral-keeper has just exited; try again");
  return Keeper(FileDescriptor(reply->descriptors[0]));
}

Result<Keeper> Keeper::start(const Host& host, const std::string& directory, dev_t device,
                             const FileDescriptor& locks) {
  std::array<int, 2> ends{};
  if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends.data()) != 0) return fail_errno("socketpair");
  const FileDescriptor sender(ends[0]);
  Keeper keeper{FileDescriptor(ends[1])};
  if (!OneDescriptor{.descriptors = {locks.get()}}.send(sender.get())) return fail_errno("parking the lock file");
  TRY_VOID(host.run(
      {.words = {host.program("corral-keeper"), "keep", directory, std::to_string(device), std::to_string(ends[1])},
       .outlives_pod = true,
       .ends_with_driver = true,
       .inherited = ends[1]}));
  return keeper;
}

std::uint64_t Keeper::identity() const {
  std::uint64_t cookie = 0;
  socklen_t bytes = sizeof(cookie);
  const int failed = getsockopt(queue_.get(), SOL_SOCKET, SO_COOKIE, &cookie, &bytes);
  CHECK_INVARIANT(failed == 0);
  return cookie;
}

Result<FileDescriptor> Keeper::borrow() const {
  const std::optional<OneDescriptor> parked = OneDescriptor::receive(queue_.get(), MSG_PEEK | MSG_DONTWAIT);
  if (!parked) return refuse(Status::unavailable, "cannot get the lock file from corral-keeper; try again");
  return FileDescriptor(parked->descriptors[0]);
}

void Keeper::dismiss(const PublishedClaims& published, dev_t device) const {
  CHECK_INVARIANT(!published.any_locked());
  unlink(keeper_socket(published.directory(), device).c_str());
  if (const auto parked = OneDescriptor::receive(queue_.get(), MSG_DONTWAIT)) close(parked->descriptors[0]);
}

Result<> run_keeper(std::span<const std::string> arguments) {
  const auto device = arguments.size() == 3 ? parse_number<dev_t>(arguments[1]) : std::nullopt;
  const auto queue = device ? parse_number<unsigned>(arguments[2]) : std::nullopt;
  if (!queue) return fail(EINVAL, "only the driver starts a keeper");
  KeeperProcess keeper{arguments[0], *device, FileDescriptor(static_cast<int>(*queue)),
                       FileDescriptor(socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0))};
  {
    const FileDescriptor directory(open(keeper.directory.c_str(), O_PATH | O_DIRECTORY));
    const std::string path = keeper_socket(directory, *device);
    TRY(const UnixAddress address, UnixAddress::of(path));
    unlink(path.c_str());
    if (bind(keeper.listener.get(), address.get(), address.length()) != 0 || listen(keeper.listener.get(), 16) != 0)
      return fail_errno("listening in {}", keeper.directory);
  }
  std::ofstream("/proc/self/oom_score_adj") << -1000;
  const pid_t child = chdir("/") == 0 ? fork() : -1;
  if (child < 0) return fail_errno("starting corral-keeper");
  if (child > 0) return {};
  sigset_t ending;
  sigemptyset(&ending);
  for (const int signal : {SIGTERM, SIGINT, SIGHUP})
    sigaddset(&ending, signal);
  sigprocmask(SIG_BLOCK, &ending, nullptr);
  keeper.serve(FileDescriptor(signalfd(-1, &ending, 0)));
}

}  // namespace corral::csi
