/// Notices that a volume is on another device than the one that its last members have used.
///
/// The disk alone cannot tell a move to a new array from a stray snapshot, and disaster recovery must not need an
/// administrator. So the volume mounts. The first node records the change in the header (Header::device_changed_ms),
/// where it stays until `corral tune --accept-device` clears it.
#pragma once

#include <cstdint>
#include <span>
#include <string>

#include "dlm/cluster/area/area.h"

namespace corral::cluster {

/// `before` are the slots before this node claimed one, `view` is a view that has admitted it, and `device` is its
/// device_identity().
///
/// Hosts can have different identities for one disk, such as an iscsi:// name and a WWID. So the device also counts as
/// unchanged if this node used it last time, or if a member of `before` is still alive on it.
bool has_changed_device(std::span<const FoundSlot> before, const View& view, const std::string& node,
                        std::uint64_t device);

/// The warning for a header whose `device_changed_ms` is set, with the remedy.
std::string describe_device_change(std::int64_t device_changed_ms, const std::string& device);

}  // namespace corral::cluster
