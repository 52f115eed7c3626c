/// Prevents a node from joining if its host maps the volume to other extents than those that have its latest writes.
///
/// Each node records a hash of its mapping in its slot, and the view records it too. A copy that pvmove made of a
/// mounted volume contains these records, so it is refused. That copy lacks the nodes' later writes to the old extents.
///
/// The view's record outlives the members. The last node to leave clears it only if LVM's metadata still agrees with
/// its table, so that an unmounted volume can be moved. Otherwise only an administrator clears it (corral tune).
/// Without a record, a host's table must agree with LVM's metadata.
#pragma once

#include <span>

#include "base/async/event_loop.h"
#include "base/disk/dm/mapping_guard.h"
#include "base/disk/dm/volume_mapping.h"
#include "base/log.h"
#include "dlm/cluster/area/area.h"
#include "journal/offline/volume_reader.h"

namespace corral {

/// Fails with ESTALE and advice if the slot of any member, dead or alive, records a different mapping. Only slots whose
/// Slot::device equals `identity` count, so a backup that was restored to another logical volume passes.
Result<> check_same_mapping(const VolumeMapping& mapping, std::span<const cluster::FoundSlot> slots,
                            std::uint64_t identity, const std::string& device);

/// All checks of the first `bytes` bytes: against the slots, the view's record and LVM's metadata.
Result<> check_mapping(const VolumeMapping& mapping, std::uint64_t bytes, std::span<const cluster::FoundSlot> slots,
                       const cluster::ViewRecord& view, std::uint64_t identity, const std::string& device);

/// What the last node to leave records. `node_lost` means that a node has failed and not come back, as the one that
/// moves a volume does.
cluster::SlotMapping mapping_to_keep(const VolumeMapping& mapping, std::uint64_t bytes, bool node_lost);
/// The same for the device as it is now, which must be behind its MappingGuard. Returns nothing if that cannot be read.
Task<std::optional<cluster::SlotMapping>> find_mapping_to_keep(EventLoop& loop, Device& device, bool node_lost,
                                                               Logger log);

/// Checks the mapping of the volume's device, and makes the guard watch it. Returns the value for this node's slot.
Task<Result<cluster::SlotMapping>> watch_mapping(EventLoop& loop, MappingGuard& guard, const VolumeReader& volume,
                                                 cluster::ClusterArea area, std::uint64_t identity, Logger log);

}  // namespace corral
