/// Holds: files in /run/corral/holds with which another process restrains a mount. Unlike a lock, a hold outlasts the
/// death of that process. Its name has the mount's device number, so a new mount removes the holds under its number.
///
/// These calls use a filesystem, so a mount makes them on a helper thread.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include <sys/types.h>

#include "base/result.h"

namespace corral {

enum class MountHold : std::uint8_t {
  /// The mount does not start its next incarnation. It looks for this hold after the files with lost locks are closed.
  /// So a hold that is placed while its owner has a locked file open never comes too late.
  rejoin,
  /// SIGTERM leaves the bind mounts of subdirectories in place, where they give errors.
  binds,
};

/// `reason` is one line for the mount's status and log. A hold that exists keeps its reason.
Result<> place_hold(dev_t mount, MountHold hold, const std::string& reason);
Result<> release_hold(dev_t mount, MountHold hold);
/// Returns the reason, or nothing if there is no such hold. A hold that cannot be read counts.
std::optional<std::string> read_hold(dev_t mount, MountHold hold);

}  // namespace corral
