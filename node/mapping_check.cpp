#include "node/mapping_check.h"

#include "offline/volume_size.h"

namespace corral {

Result<> check_same_mapping(const VolumeMapping& mapping, std::span<const cluster::FoundSlot> slots,
                            std::uint64_t identity, const std::string& device) {
  for (const cluster::FoundSlot& found : slots) {
    if (!found.slot || found.slot->state != cluster::SlotState::member || found.slot->device != identity) continue;
    const cluster::SlotMapping& theirs = found.slot->mapping;
    if (theirs.digest == 0 || theirs.digest == mapping.digest(theirs.bytes)) continue;
    return fail(ESTALE,
                "{}: this host maps the volume to other extents than node {} did when it mounted it; remove the "
                "snapshot or abort the pvmove; after a finished pvmove the new extents may lack recent writes: see "
                "\"The volume was moved\" in the manual's page on storage",
                device, found.slot->name);
  }
  return {};
}

Task<Result<cluster::SlotMapping>> watch_mapping(EventLoop& loop, MappingGuard& guard, const VolumeReader& volume,
                                                 cluster::ClusterArea area, std::uint64_t identity, Logger log) {
  const auto found = co_await VolumeMapping::of(loop, guard.name());
  if (!found && found.error().kind() == ErrorKind::device) co_return std::unexpected(found.error());
  // A container may have access to the logical volume, but not to /dev/mapper/control or the underlying disks.
  if (!found) log.warning("{}: changes of its mapping will not be noticed: {}", guard.name(), found.error().describe());
  if (!found || !*found) co_return cluster::SlotMapping{};
  const VolumeMapping& mapping = **found;
  guard.watch(mapping.table, [reader = mapping.reader] { return reader->read(); });
  CO_TRY(const std::vector<cluster::FoundSlot> slots, co_await area.read_slots(cluster::kSlots));
  CO_TRY_VOID(check_same_mapping(mapping, slots, identity, guard.name()));
  // Hash the mapping up to the end of the filesystem, not of the device. Hosts see an extended device at different
  // times, and the filesystem grows only after all of them do.
  CO_TRY(const std::uint64_t blocks, co_await end_by_rindex(volume.device()));
  const std::uint64_t bytes = volume.geometry().offset_bytes(BlockNo(blocks));
  co_return cluster::SlotMapping{.bytes = bytes, .digest = mapping.digest(bytes)};
}

}  // namespace corral
