/// Stops the pods before the mounts when a host with systemd shuts down without a drain.
///
/// Stopping kubelet or the runtime leaves the containers running, and they have no unit under the cgroupfs driver. So
/// a unit of the driver ends those that use a volume. It stops after kubelet, which would restart them, and before the
/// mounts, which are ordered before remote-fs.target.
#pragma once

#include <span>
#include <string>

#include "deploy/csi/host.h"

namespace corral::csi {

/// Starts corral-csi-pods.service, unless it is active.
Result<> order_shutdown(const Host& host);

/// `corral-csi stop-pods DIRECTORY`: ends the containers that use a volume that is mounted in the directory.
Result<> stop_pods(std::span<const std::string> arguments);

}  // namespace corral::csi
