#include "tools/adopt/renew_cluster.h"

#include <vector>

namespace corral {

using cluster::FencedLife;
using cluster::kRecordBytes;
using cluster::Slot;
using cluster::SlotState;

namespace {

/// Keeps what matters about the slot's last occupant: the next incarnation needs a higher number, and a fenced one may
/// still have commands in flight.
Slot freed(const Slot& old, const cluster::Uuid& cluster, bool is_copy) {
  Slot slot{.id = old.id, .cluster = cluster, .incarnation = old.incarnation, .name = old.name};
  if (!is_copy) slot.fenced = old.state == SlotState::free ? old.fenced : FencedLife::last;
  return slot;
}

}  // namespace

Task<Result<>> renew_cluster(cluster::ClusterArea area, cluster::Header fresh, bool is_copy) {
  // If the header is corrupt, use the default settings.
  if (const auto old = co_await area.read_header()) {
    fresh.settings = old->settings;
    fresh.expelled = old->expelled;
  }
  CO_TRY(const std::vector<cluster::FoundSlot> slots, co_await area.read_slots(cluster::kSlots));
  AlignedBuffer contents = cluster::ClusterArea::new_contents(fresh);
  const auto record = [&](std::uint64_t index) { return contents.span().subspan(index * kRecordBytes, kRecordBytes); };
  for (const cluster::FoundSlot& found : slots)
    if (found.slot)
      cluster::encode_slot(freed(*found.slot, fresh.cluster, is_copy),
                           record(cluster::kFirstSlotRecord + found.slot->id.value));
  // Write the header last. Until then this is the old cluster, without nodes.
  const std::uint64_t header_bytes = cluster::kViewRecord * kRecordBytes;
  Device& device = area.device();
  CO_TRY_VOID(co_await device.write(area.offset_bytes() + header_bytes, contents.span().subspan(header_bytes),
                                    WriteMode::write_through));
  co_return co_await device.write(area.offset_bytes(), contents.span().first(header_bytes), WriteMode::write_through);
}

}  // namespace corral
