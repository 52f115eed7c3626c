/// Prevents a node from joining if its host maps the volume to different extents than the members' hosts do.
///
/// Each node records a hash of its mapping in its slot. A copy that pvmove made of a mounted volume contains those
/// slots, so it is refused too. That copy lacks the nodes' later writes to the old extents.
#pragma once

#include <span>

#include "base/event_loop.h"
#include "base/log.h"
#include "cluster/area/area.h"
#include "disk/dm/mapping_guard.h"
#include "disk/dm/volume_mapping.h"
#include "offline/volume_reader.h"

namespace corral {

/// Fails with ESTALE and advice if the slot of any member, dead or alive, records a different mapping. Only slots whose
/// Slot::device equals `identity` count, so a backup that was restored to another logical volume passes.
Result<> check_same_mapping(const VolumeMapping& mapping, std::span<const cluster::FoundSlot> slots,
                            std::uint64_t identity, const std::string& device);

/// Checks the mapping of the volume's device, and makes the guard watch it. Returns the value for this node's slot.
Task<Result<cluster::SlotMapping>> watch_mapping(EventLoop& loop, MappingGuard& guard, const VolumeReader& volume,
                                                 cluster::ClusterArea area, std::uint64_t identity, Logger log);

}  // namespace corral
