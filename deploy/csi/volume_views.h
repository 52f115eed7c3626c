/// Temporary snapshots of a whole volume (corral-snapshot(8)), from which the driver copies claims as they were at one
/// instant. A read of a view returns the bytes of that instant or an error, so a copy that succeeds is consistent.
#pragma once

#include <chrono>
#include <future>
#include <memory>
#include <mutex>
#include <semaphore>
#include <span>
#include <string>

#include "deploy/csi/shared_volume.h"

namespace corral::csi {

/// The snapshot ends with this object, or with the driver.
struct VolumeView {
  FileDescriptor root;
  std::chrono::system_clock::time_point taken_at;
};

/// One object for each volume. Any thread may call it.
class VolumeViews {
 public:
  explicit VolumeViews(const SharedVolume& volume) : volume_(volume) {}

  /// Returns a view that is younger than the call. A volume has one snapshot at a time, so this waits until the last
  /// view is destroyed, and all callers that have come meanwhile share the next. Fails with UNAVAILABLE beside the
  /// snapshot of another node or program.
  Result<std::shared_ptr<const VolumeView>> take();

 private:
  class RunningSnapshot;
  Result<std::shared_ptr<const VolumeView>> cut();

  const SharedVolume& volume_;
  std::binary_semaphore turn_{1};
  std::mutex mutex_;
  std::shared_future<Result<std::shared_ptr<const VolumeView>>> next_;  ///< valid until its cut begins
};

/// `corral-csi hold-view SOCKET`, the command that `corral snapshot` runs for the driver. It sends its working
/// directory through that descriptor, and exits at its EOF.
Result<> hold_view(std::span<const std::string> arguments);

}  // namespace corral::csi
