#include "deploy/csi/keeper_process.h"

#include <algorithm>
#include <fstream>

#include <fcntl.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/signalfd.h>

#include "base/parse_number.h"
#include "base/process/signal_set.h"
#include "deploy/csi/claim_mounts.h"
#include "deploy/csi/claims.h"
#include "deploy/csi/keeper.h"
#include "deploy/csi/ownership.h"
#include "deploy/csi/status.h"
#include "fs/control/mount_holds.h"
#include "fs/control/unix_address.h"

namespace corral::csi {

namespace {

/// This only delays a rejoin, which waits for the keeper.
constexpr int kKeeperPauseMs = 250;

class KeeperProcess {
 public:
  KeeperProcess(SharedVolume& volume, dev_t device, FileDescriptor queue)
      : volume_(volume), device_(device), queue_(std::move(queue)) {}

  Result<> start_listening() {
    const FileDescriptor directory(open(volume_.published_directory().c_str(), O_PATH | O_DIRECTORY));
    const std::string path = Keeper::socket_path(directory, device_);
    TRY(const UnixAddress address, UnixAddress::of(path));
    unlink(path.c_str());
    if (bind(listener_.get(), address.get(), address.length()) != 0 || listen(listener_.get(), 16) != 0)
      return fail_errno("listening in {}", volume_.published_directory());
    return {};
  }

  [[noreturn]] void serve() {
    const sigset_t ending = signal_set({SIGTERM, SIGINT, SIGHUP});
    sigprocmask(SIG_BLOCK, &ending, nullptr);
    if (!keep(FileDescriptor(signalfd(-1, &ending, 0)))) _exit(0);
    listener_ = FileDescriptor();
    queue_ = FileDescriptor();
    // A signal that has ended the keeping is still pending, and now ends the process.
    sigprocmask(SIG_UNBLOCK, &ending, nullptr);
    while (!is_done(restore(), "trying again"))
      poll(nullptr, 0, kKeeperPauseMs);
    _exit(0);
  }

 private:
  /// Returns true if the locks were lost, and false if they are no longer needed.
  bool keep(const FileDescriptor& signals) {
    const FileDescriptor mounts(open("/proc/self/mountinfo", O_RDONLY | O_CLOEXEC));
    for (bool lost = false;;) {
      std::array<pollfd, 3> events{
          {{listener_.get(), POLLIN, 0}, {lost ? -1 : signals.get(), POLLIN, 0}, {mounts.get(), POLLPRI, 0}}};
      poll(events.data(), events.size(), kKeeperPauseMs);
      if (const FileDescriptor driver(accept4(listener_.get(), nullptr, nullptr, SOCK_CLOEXEC)); driver)
        OneDescriptor{.descriptors = {queue_.get()}}.send(driver.get());
      lost = lost || events[1].revents != 0 || has_lost_incarnation(device_);
      if (is_done(finish(lost), "a fenced mount cannot rejoin until this is repaired")) return lost;
    }
  }

  bool is_done(const Result<bool>& step, const char* consequence) {
    if (!step && std::exchange(logged_, step.error().describe()) != step.error().describe())
      volume_.log().error("{}; {}", logged_, consequence);
    return step.value_or(false);
  }

  bool needs_locks(const PublishedClaims& published) const {
    return std::ranges::any_of(published.all(), [&](const auto& claim) {
      return published.is_kept(claim.second) && is_in_use({device_, data_path(claim.first)});
    });
  }

  /// Returns true if the locks are no longer needed. It does not wait for the driver, which may be waiting for it.
  Result<bool> finish(bool lost) {
    const auto published = PublishedClaims::lock(volume_.published_directory(), PublishedClaims::Wait::no);
    if (!published && published.error().code() == EWOULDBLOCK) return false;
    if (int bytes = 0; ioctl(queue_.get(), FIONREAD, &bytes) == 0 && bytes == 0) return true;
    if (!published && !is_in_use({device_, ""})) return true;
    if (!published) return std::unexpected(published.error());
    if (!lost && needs_locks(*published)) return false;
    TRY_VOID(lost ? allow_rejoin(*published, device_, volume_.log()) : release_hold(device_, MountHold::rejoin));
    unlink(Keeper::socket_path(published->directory(), device_).c_str());
    queue_ = FileDescriptor();
    return true;
  }

  /// Returns true if nothing is left to do.
  Result<bool> restore() {
    const std::optional<MountEntry> mount = top_mount_on(volume_.mount_point());
    if (!mount || mount->device != device_ || has_exited(*mount)) return true;
    if (!mount_problem(*mount).empty()) return false;
    if (const auto published = PublishedClaims::lock(volume_.published_directory(), PublishedClaims::Wait::yes);
        published && !needs_locks(*published))
      return true;
    TRY_VOID(Ownership(volume_).settle());
    return true;
  }

  SharedVolume& volume_;
  dev_t device_;
  FileDescriptor queue_;
  FileDescriptor listener_{socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0)};
  std::string logged_;
};

}  // namespace

Result<> run_keeper(std::span<const std::string> arguments) {
  const auto device = arguments.size() == 5 ? parse_number<dev_t>(arguments[3]) : std::nullopt;
  const auto queue = device ? parse_number<unsigned>(arguments[4]) : std::nullopt;
  if (!device || !queue) return fail(EINVAL, "only the driver starts a keeper");
  SystemLogSink sink("corral-keeper", LogLevel::info, false, true);
  const Host host(arguments[0], 0);
  VolumeSettings settings;
  settings.name = arguments[1];
  SharedVolume volume(host, std::move(settings), arguments[2], Logger(sink));
  KeeperProcess keeper(volume, *device, FileDescriptor(static_cast<int>(*queue)));
  TRY_VOID(keeper.start_listening());
  std::ofstream("/proc/self/oom_score_adj") << -1000;
  const pid_t child = chdir("/") == 0 ? fork() : -1;
  if (child < 0) return fail_errno("starting corral-keeper");
  if (child > 0) return {};
  keeper.serve();
}

}  // namespace corral::csi
