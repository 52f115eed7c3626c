#include "deploy/csi/stall_watch.h"

#include <algorithm>
#include <csignal>
#include <thread>

#include "deploy/csi/status.h"
#include "fs/control/control_socket.h"
#include "fs/control/mount_process.h"

namespace corral::csi {

namespace {

constexpr std::chrono::seconds kCallAwaitsLease(10);
/// As long as the built-in initiator waits for an array.
constexpr std::chrono::seconds kLongestOutage(120);
/// The mount has killed its writers already, so little is left to lose.
constexpr std::chrono::seconds kLongestStallWhenLost(10);

/// kubelet looks at a subPath itself before it unmounts it (doCleanSubPath() in
/// pkg/volume/util/subpath/subpath_linux.go). K3s and MicroK8s have it built in.
bool holds_up_kubernetes(const reports::WaitingProcess& waiter) {
  return waiter.dying == true || waiter.name == "kubelet" || waiter.name == "kubelite" ||
         waiter.name.starts_with("k3s");
}

}  // namespace

Result<std::shared_ptr<const void>> StallWatch::begin_call() const {
  for (const auto give_up = Clock::now() + kCallAwaitsLease; is_stalled_;) {
    if (Clock::now() > give_up)
      return refuse(Status::unavailable, "node {} cannot reach the disk of volume {}, or its mount hangs",
                    volume_.node(), volume_.settings().name);
    std::this_thread::sleep_for(std::chrono::milliseconds(100));
  }
  return calls_;
}

Result<> StallWatch::look() {
  const Result<reports::Status> status = volume_.local_status();
  const bool is_silent = !status && status.error().code() == ETIMEDOUT;
  const reports::Node node = status ? status->cluster.value_or(reports::Node()) : reports::Node();
  const bool is_lost = status && (status->withdrawn || (node.membership && node.membership->cut_off));
  // New requests to a mount that has withdrawn fail at once.
  is_stalled_ = is_silent || (status && !status->withdrawn && !node.serving);
  const auto counts = [is_lost](const reports::WaitingProcess& one) { return is_lost || holds_up_kubernetes(one); };
  // A silent mount does not say who is waiting.
  const bool is_awaited = !status || calls_.use_count() > 1 || std::ranges::any_of(status->waiting, counts);
  if (!is_awaited || !(is_stalled_ || is_lost)) {
    holds_up_since_.reset();
    return {};
  }
  if (!holds_up_since_) holds_up_since_ = Clock::now();
  const auto waited = std::chrono::floor<std::chrono::seconds>(Clock::now() - *holds_up_since_);
  if (waited < (is_lost ? kLongestStallWhenLost : kLongestOutage)) return {};
  holds_up_since_.reset();
  const std::optional<MountEntry> mount = top_mount_on(volume_.mount_point());
  if (!mount) return {};
  const std::optional<pid_t> process = find_mount_process(control_socket_path(mount->device), status ? status->pid : 0);
  if (!process) return fail(ESRCH, "the mount hangs, and its process cannot be found; see corral status");
  volume_.log().warning("the mount has hung for {} s; killing process {} to end its incarnation", waited.count(),
                        *process);
  if (kill(*process, SIGKILL) != 0) return fail_errno("killing the mount process {}", *process);
  return {};
}

}  // namespace corral::csi
