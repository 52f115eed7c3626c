#include "cluster/access/exclusive_claim.h"

#include <algorithm>

#include "cluster/membership/clock_difference.h"
#include "cluster/membership/membership_core.h"
#include "cluster/protocol_versions.h"
#include "disk/device_identity.h"

namespace corral::cluster {

ExclusiveClaim::ExclusiveClaim(Executor& executor, ClusterArea area, ExclusiveClaimOptions options, Random random)
    : executor_(executor), area_(area), options_(std::move(options)), random_(random) {}

bool ExclusiveClaim::is_silent(const Slot& slot) const {
  return std::ranges::any_of(options_.silent, [&slot](const Slot& one) {
    return one.id == slot.id && one.member() == slot.member() && one.heartbeat == slot.heartbeat;
  });
}

/// Picks a free slot, or else a dead node's, which is restored afterwards. The choice is random, so that two tools that
/// start together rarely collide.
Result<Slot> ExclusiveClaim::choose(const std::vector<FoundSlot>& slots) {
  std::vector<const Slot*> free;
  std::vector<const Slot*> silent;
  for (const FoundSlot& found : slots) {
    if (!found.slot || found.slot->id.value >= options_.journals) continue;
    if (found.slot->state == SlotState::free) free.push_back(&*found.slot);
    if (is_silent(*found.slot)) silent.push_back(&*found.slot);
  }
  const std::vector<const Slot*>& usable = free.empty() ? silent : free;
  if (usable.empty()) return fail(EBUSY, "{}: all slots of the cluster area are in use", area_.device().name());
  return *usable[random_.below(usable.size())];
}

/// A slot that has changed since `silent` was read belongs to a live node or tool.
Result<> ExclusiveClaim::check_no_node_came(const std::vector<FoundSlot>& slots) const {
  for (const FoundSlot& found : slots) {
    if (!found.slot || is_own(found) || is_silent(*found.slot)) continue;
    if (found.slot->state == SlotState::free && found.slot->id != own_.id) continue;
    return fail(EBUSY, "{}: in use: node {} (slot {}) started to use the volume at the same time",
                area_.device().name(), found.slot->name, found.slot->id.value);
  }
  return {};
}

Task<Result<>> ExclusiveClaim::begin() {
  CO_TRY(const Header header, co_await area_.read_header());
  interval_ = Timing::of(header.settings).heartbeat_interval;
  CO_TRY(const std::vector<FoundSlot> slots, co_await area_.read_slots(kSlots));
  CO_TRY(before_, choose(slots));
  const Incarnation incarnation = std::max(new_incarnation(executor_.clock().wall(), random_), before_.incarnation + 1);
  own_ = {.id = before_.id,
          .cluster = header.cluster,
          .incarnation = incarnation,
          .protocol_version = kProtocolVersion,
          .health = 100,
          .fenced = before_.fenced,
          .rules = kRules,
          .alone = true,
          .name = options_.name,
          .device = device_identity(area_.device().name())};
  Result<> claimed = co_await claim();
  if (!claimed) co_await leave();
  co_return claimed;
}

/// Nodes and tools both write their claim before they read the other slots, so at least one side sees the other. The
/// claim starts in the joining state, because a member that backs off would need a recovery.
Task<Result<>> ExclusiveClaim::claim() {
  own_.state = SlotState::joining;
  CO_TRY_VOID(co_await area_.write_slot(own_));
  // By now, any node or tool that races for the same slot has written to it.
  co_await executor_.sleep_for(interval_);
  CO_TRY(const std::vector<FoundSlot> slots, co_await area_.read_slots(kSlots));
  CO_TRY_VOID(check_no_node_came(slots));
  own_.state = SlotState::member;
  ++own_.heartbeat;
  co_return co_await area_.write_slot(own_);
}

/// Returns false if the slot was taken over or is no longer valid.
Task<Result<bool>> ExclusiveClaim::beat() {
  CO_TRY(const FoundSlot found, co_await area_.read_slot(own_.id));
  if (!is_own(found)) co_return false;
  ++own_.heartbeat;
  own_.wall_ms = milliseconds_of(executor_.clock().wall());
  CO_TRY_VOID(co_await area_.write_slot(own_));
  co_return true;
}

Task<void> ExclusiveClaim::stay(Event& over) {
  for (;;) {
    // Retry while the disk does not respond.
    const Result<bool> beaten = co_await beat();
    if (beaten && !*beaten) co_return;
    if (co_await over.wait_until(executor_.now() + interval_)) break;
  }
  co_await leave();
}

Task<void> ExclusiveClaim::leave() {
  const Result<FoundSlot> found = co_await area_.read_slot(own_.id);
  if (!found || !is_own(*found)) co_return;
  // If this fails, the heartbeat just stops, and the next node recovers the slot.
  [[maybe_unused]] const Result<> restored = co_await area_.write_slot(before_);
}

}  // namespace corral::cluster
