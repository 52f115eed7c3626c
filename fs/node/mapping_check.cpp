#include "fs/node/mapping_check.h"

#include <algorithm>

#include "journal/offline/volume_size.h"

namespace corral {

namespace {
/// The mapping counts up to the end of the filesystem, not of the device. Hosts see an extended device at different
/// times, and the filesystem grows only after all of them do.
Task<Result<std::uint64_t>> bytes_of_filesystem(const VolumeReader& volume) {
  CO_TRY(const std::uint64_t blocks, co_await end_by_rindex(volume.device()));
  co_return volume.geometry().offset_bytes(BlockNo(blocks));
}

/// The guard lets the reads succeed only if the table is still the one that the node has used.
Task<Result<cluster::SlotMapping>> read_mapping_to_keep(EventLoop& loop, Device& device, bool node_lost) {
  CO_TRY(const std::optional<VolumeMapping> mapping, co_await VolumeMapping::of(loop, device.name()));
  if (!mapping) co_return fail(ENODEV, "the device is no longer mapped");
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(device));
  CO_TRY(const std::uint64_t bytes, co_await bytes_of_filesystem(volume));
  co_return mapping_to_keep(*mapping, bytes, node_lost);
}
}  // namespace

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

Result<> check_mapping(const VolumeMapping& mapping, std::uint64_t bytes, std::span<const cluster::FoundSlot> slots,
                       const cluster::ViewRecord& view, std::uint64_t identity, const std::string& device) {
  TRY_VOID(check_same_mapping(mapping, slots, identity, device));
  const bool recorded = view.mapping.digest != 0 && view.device == identity;
  if (recorded && view.mapping.digest != mapping.digest(view.mapping.bytes))
    return fail(
        ESTALE,
        "{}: this host maps the volume to other extents than its nodes last wrote to, so these extents may lack "
        "recent writes: see \"The volume was moved\" in the manual's page on storage",
        device);
  // The view has no record if its leader cannot read its own mapping, or was of release 0.2.0 and has crashed.
  const bool in_use = std::ranges::any_of(slots, [identity](const cluster::FoundSlot& found) {
    return found.slot && found.slot->state == cluster::SlotState::member && found.slot->device == identity &&
           found.slot->mapping.digest != 0;
  });
  if (recorded || in_use || mapping.agrees_with_lvm(bytes).value_or(true)) return {};
  return fail(
      ESTALE,
      "{}: this host maps the volume to other extents than LVM's metadata does: wait for the end of any pvmove, "
      "and run lvchange --refresh on this host",
      device);
}

cluster::SlotMapping mapping_to_keep(const VolumeMapping& mapping, std::uint64_t bytes, bool node_lost) {
  const bool unmoved = !mapping.lvm_unreadable && mapping.agrees_with_lvm(bytes).value_or(!node_lost);
  return unmoved ? cluster::SlotMapping() : cluster::SlotMapping{.bytes = bytes, .digest = mapping.digest(bytes)};
}

Task<std::optional<cluster::SlotMapping>> find_mapping_to_keep(EventLoop& loop, Device& device, bool node_lost,
                                                               Logger log) {
  const Result<cluster::SlotMapping> kept = co_await read_mapping_to_keep(loop, device, node_lost);
  if (!kept || kept->digest != 0)
    log.warning(
        "{}: the volume may have been moved while it was mounted, so it stays bound to the extents that this node has "
        "used: see \"The volume was moved\" in the manual's page on storage",
        device.name());
  co_return kept ? std::optional(*kept) : std::nullopt;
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
  CO_TRY(const cluster::ViewRecord view, co_await area.read_view());
  CO_TRY(const std::uint64_t bytes, co_await bytes_of_filesystem(volume));
  CO_TRY_VOID(check_mapping(mapping, bytes, slots, view, identity, guard.name()));
  if (mapping.agrees_with_lvm(bytes) == false)
    log.warning(
        "{}: LVM's metadata has moved the volume away from the extents that have its data: allocate nothing in the "
        "group, and see \"The volume was moved\" in the manual's page on storage",
        guard.name());
  co_return cluster::SlotMapping{.bytes = bytes, .digest = mapping.digest(bytes)};
}

}  // namespace corral
