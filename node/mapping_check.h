/// Keeps a node out of the cluster if its host maps the volume to other extents than the members' hosts do.
///
/// Each node records a hash of its mapping in its slot. A copy that pvmove has made of a mounted volume contains those
/// slots, so it is refused too: it lacks what the nodes have written to the old extents since.
#pragma once

#include <span>

#include "base/event_loop.h"
#include "base/log.h"
#include "cluster/area/area.h"
#include "disk/dm/mapping_guard.h"
#include "disk/dm/volume_mapping.h"
#include "offline/volume_reader.h"

namespace corral {

/// ESTALE, with advice, if a slot of a member of this device, dead or alive, records another mapping. `identity` is
/// Slot::device: a backup that was restored to another logical volume is no concern here.
Result<> check_same_mapping(const VolumeMapping& mapping, std::span<const cluster::FoundSlot> slots,
                            std::uint64_t identity, const std::string& device);

/// Checks the mapping of the volume's device, and has the guard watch it. Returns it for this node's slot.
Task<Result<cluster::SlotMapping>> watch_mapping(EventLoop& loop, MappingGuard& guard, const VolumeReader& volume,
                                                 cluster::ClusterArea area, std::uint64_t identity, Logger log);

}  // namespace corral
