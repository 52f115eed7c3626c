#include "deploy/csi/volume_views.h"

#include <thread>

#include <fcntl.h>
#include <sys/socket.h>
#include <sys/stat.h>

#include "base/parse_number.h"
#include "deploy/csi/keeper.h"
#include "deploy/csi/status.h"

namespace corral::csi {

namespace {
/// A backup asks for the snapshots of all disks of a guest at once, and keeps the guest frozen until the last is cut.
constexpr std::chrono::milliseconds kTimeToGather(300);
}  // namespace

/// One run of `corral snapshot`. It has the turn for as long as it exists.
class VolumeViews::RunningSnapshot {
 public:
  explicit RunningSnapshot(std::binary_semaphore& turn) : turn_(turn) { turn_.acquire(); }
  RunningSnapshot(const RunningSnapshot&) = delete;
  RunningSnapshot& operator=(const RunningSnapshot&) = delete;
  ~RunningSnapshot() {
    view_.root = FileDescriptor();
    // A child of another thread shares the socket between its fork and its exec, so a close might send no EOF.
    shutdown(link_.get(), SHUT_RDWR);
    if (command_.valid()) command_.wait();
    turn_.release();
  }

  Result<const VolumeView*> start(const SharedVolume& volume) {
    const Host& host = volume.host();
    const std::string place = host.path("views/" + volume.settings().name);
    if (mkdir(place.c_str(), 0700) != 0 && errno != EEXIST) return fail_errno("creating {}", place);
    auto [ours, theirs] = open_socket_pair(SOCK_STREAM);
    if (!ours) return fail_errno("socketpair");
    link_ = std::move(ours);
    Command command{
        .words = {host.program("corral"), "snapshot", "--store", host.state_directory(), volume.mount_point(), place,
                  "--", host.program("corral-csi"), "hold-view", std::to_string(theirs.get())},
        .ends_with_driver = true,
        .inherited = theirs.get()};
    command_ = std::async(std::launch::async, [&host, command = std::move(command), end = std::move(theirs)] {
      Result<> done = host.run(command);
      shutdown(end.get(), SHUT_RDWR);
      return done;
    });
    const std::optional<OneDescriptor> passed = OneDescriptor::receive(link_.get(), 0);
    if (!passed) {
      shutdown(link_.get(), SHUT_RDWR);
      TRY_VOID(command_.get());
      return refuse(Status::unavailable, "corral snapshot has exited without a view; try again");
    }
    view_ = {FileDescriptor(passed->descriptors[0]), std::chrono::system_clock::now()};
    return &view_;
  }

 private:
  std::binary_semaphore& turn_;
  FileDescriptor link_;
  std::future<Result<>> command_;
  VolumeView view_;
};

Result<std::shared_ptr<const VolumeView>> VolumeViews::take() {
  std::unique_lock lock(mutex_);
  // A deferred function runs in the first thread that waits for it, and the others wait for that thread.
  if (!next_.valid()) next_ = std::async(std::launch::deferred, [this] { return cut(); }).share();
  const auto attempt = next_;
  lock.unlock();
  return attempt.get();
}

Result<std::shared_ptr<const VolumeView>> VolumeViews::cut() {
  std::this_thread::sleep_for(kTimeToGather);
  const auto snapshot = std::make_shared<RunningSnapshot>(turn_);
  {
    const std::scoped_lock lock(mutex_);
    next_ = {};
  }
  TRY(const VolumeView* view, snapshot->start(volume_));
  return std::shared_ptr<const VolumeView>(snapshot, view);
}

Result<> hold_view(std::span<const std::string> arguments) {
  const std::optional<std::uint16_t> socket =
      arguments.size() == 1 ? parse_number<std::uint16_t>(arguments.front()) : std::nullopt;
  if (!socket) return refuse(Status::invalid_argument, "only the driver runs hold-view");
  const FileDescriptor root(open(".", O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (!root || !OneDescriptor{.descriptors = {root.get()}}.send(*socket)) return fail_errno("passing the view");
  char unused = 0;
  if (read(*socket, &unused, 1) < 0) return fail_errno("waiting for the driver");
  return {};
}

}  // namespace corral::csi
