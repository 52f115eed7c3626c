/// Detects hosts with unsynchronised clocks. The cluster does not depend on clocks, but file timestamps, snapshot ages
/// and logs do.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/clock.h"
#include "dlm/cluster/area/area_format.h"

namespace corral::cluster {

/// Since 1970.
std::int64_t milliseconds_of(WallTime time);

/// Returns the seconds by which the node's clock is ahead of this host's (negative if behind), unless the heartbeat's
/// age explains the difference. `silence` is how long the slot has certainly been unchanged, and `now` is when it was
/// read.
std::optional<std::int64_t> clock_difference(const Slot& slot, Duration silence, WallTime now);

/// "3 days behind", "40 seconds ahead of".
std::string describe_clock_difference(std::int64_t seconds);

}  // namespace corral::cluster
