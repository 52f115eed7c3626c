/// Bounds the time for which a hung mount can hold Kubernetes up.
///
/// A request that waits for the disk gets no early reply (invariant 21), and a node whose commands hang cannot learn of
/// its fence. A killed container then never exits, and a drain never ends. So the driver kills the mount process, which
/// ends the incarnation as a crash does: the supervisor fails the running requests, and starts a successor.
///
/// That costs the node's unsynced changes. Unless the node is cut off from another member too, it is done only while
/// kubelet, a killed process or a CSI call waits. So pods that nobody stops survive an outage of the array of any
/// length. A mount process that does not reply cannot say who waits, so it counts as holding Kubernetes up.
#pragma once

#include <atomic>
#include <chrono>
#include <memory>
#include <optional>

#include "deploy/csi/shared_volume.h"

namespace corral::csi {

class StallWatch {
 public:
  explicit StallWatch(const SharedVolume& volume) : volume_(volume) {}

  /// Any thread calls this before it uses the mount for a CSI call, and keeps the result meanwhile. It fails with
  /// UNAVAILABLE if the mount stays stalled for a few seconds.
  Result<std::shared_ptr<const void>> begin_call() const;
  /// One thread calls this periodically.
  Result<> look();

 private:
  using Clock = std::chrono::steady_clock;

  const SharedVolume& volume_;
  const std::shared_ptr<const void> calls_ = std::make_shared<int>();  ///< each running call has a copy
  std::atomic<bool> is_stalled_ = false;
  std::optional<Clock::time_point> holds_up_since_;
};

}  // namespace corral::csi
