/// Whether the clock of another node's host is kept right. Nothing in the cluster relies on it, but what people see
/// does: times of files, snapshots by age, logs side by side.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/clock.h"
#include "cluster/area/area_format.h"

namespace corral::cluster {

/// Since 1970.
std::int64_t milliseconds_of(WallTime time);

/// Seconds by which the clock of the node's host is ahead of this one's (negative: behind), where that cannot be put
/// down to the heartbeat's age. `silence`: how long the slot has stood still for certain; `now`: when it was read.
std::optional<std::int64_t> clock_difference(const Slot& slot, Duration silence, WallTime now);

/// "3 days behind", "40 seconds ahead of".
std::string describe_clock_difference(std::int64_t seconds);

}  // namespace corral::cluster
