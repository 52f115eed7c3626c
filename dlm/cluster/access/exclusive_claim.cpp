#include "dlm/cluster/access/exclusive_claim.h"

#include <algorithm>

#include "base/disk/device_identity.h"
#include "dlm/cluster/area/stand_in.h"
#include "dlm/cluster/membership/clock_difference.h"
#include "dlm/cluster/membership/membership_core.h"
#include "dlm/cluster/protocol_versions.h"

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
Result<Slot> ExclusiveClaim::choose(const std::vector<FoundSlot>& slots, const Header& header) {
  std::vector<const Slot*> free;
  std::vector<const Slot*> silent;
  for (const FoundSlot& found : slots) {
    if (!found.slot || found.slot->id.value >= options_.journals) continue;
    if (found.slot->state == SlotState::free) free.push_back(&*found.slot);
    if (is_silent(*found.slot)) silent.push_back(&*found.slot);
  }
  const std::vector<const Slot*>& usable = free.empty() ? silent : free;
  if (usable.empty() && !slots.front().slot && !slots.front().newer) {
    // Only damaged slots are left. If this one had a member, that still needs its recovery afterwards.
    const auto owner = std::ranges::find(options_.silent, NodeId(0), &Slot::id);
    if (owner != options_.silent.end() && !uses_host_keys(area_.device(), header)) return *owner;
    return Slot{.cluster = header.cluster};
  }
  if (usable.empty()) return fail(EBUSY, "{}: all slots of the cluster area are in use", area_.device().name());
  return *usable[random_.below(usable.size())];
}

/// A slot that has changed since `silent` was read belongs to a live node or tool.
Result<> ExclusiveClaim::check_no_node_came(const std::vector<FoundSlot>& slots) const {
  for (const FoundSlot& found : slots) {
    if (!found.slot || is_own(found) || is_silent(*found.slot)) continue;
    if (found.slot->state == SlotState::free && (found.slot->id != own_.id || own_.state == SlotState::free)) continue;
    return fail(EBUSY, "{}: in use: node {} (slot {}) started to use the volume at the same time",
                area_.device().name(), found.slot->name, found.slot->id.value);
  }
  return {};
}

Task<Result<>> ExclusiveClaim::begin() {
  // The tools that replace a lost header need a claim too.
  CO_TRY(const ClusterArea::HeaderAndView read, co_await area_.read_header_and_view());
  if (!read.header && read.header.error().kind() != ErrorKind::corrupt) co_return std::unexpected(read.header.error());
  const Header header = read.header.value_or(Header{.cluster = read.view ? read.view->cluster : Uuid()});
  interval_ = Timing::of(header.settings).heartbeat_interval;
  CO_TRY(const std::vector<FoundSlot> slots, co_await area_.read_slots(kSlots));
  CO_TRY(before_, choose(slots, header));
  const Incarnation incarnation = std::max(new_incarnation(executor_.clock().wall(), random_), before_.incarnation + 1);
  own_ = {.id = before_.id,
          .cluster = header.cluster,
          .incarnation = incarnation,
          .protocol_version = kProtocolVersion,
          .health = 100,
          .fenced = before_.fenced,
          .rules = kRules,
          .older_protocols = kOlderProtocols,
          .alone = true,
          .name = options_.name,
          .device = device_identity(area_.device().name())};
  Result<> claimed = co_await claim();
  if (!claimed) co_await leave();
  co_return claimed;
}

/// This precedes the claim, which may overwrite the slot of a silent node.
Task<Result<>> ExclusiveClaim::fence_silent_nodes() {
  CO_TRY(const std::vector<FoundSlot> before, co_await area_.read_slots(kSlots));
  CO_TRY_VOID(check_no_node_came(before));
  CO_TRY_VOID(co_await options_.fencer->admit(self()));
  own_.key = options_.fencer->key_of(self());
  for (const Slot& silent : options_.silent)
    CO_TRY_VOID(co_await options_.fencer->fence(silent.member(), {}));
  // A node whose heartbeat has landed just before the fence still has a lease.
  CO_TRY(const std::vector<FoundSlot> after, co_await area_.read_slots(kSlots));
  co_return check_no_node_came(after);
}

/// Nodes and tools both write their claim before they read the other slots, so at least one side sees the other. The
/// claim starts in the joining state, because a member that backs off would need a recovery.
Task<Result<>> ExclusiveClaim::claim() {
  if (options_.fencer != nullptr) CO_TRY_VOID(co_await fence_silent_nodes());
  own_.state = SlotState::joining;
  CO_TRY_VOID(co_await area_.write_slot(own_));
  // By now, any node or tool that races for the same slot has written to it.
  co_await executor_.sleep_for(interval_);
  CO_TRY(const std::vector<FoundSlot> slots, co_await area_.read_slots(kSlots));
  CO_TRY_VOID(check_no_node_came(slots));
  if (const FoundSlot& found = slots[own_.id.value]; !found.slot)
    co_return fail(EIO, "{}: {}, even after a write: copy the volume to a healthy disk", area_.device().name(),
                   found.problem);
  own_.state = SlotState::member;
  ++own_.heartbeat;
  co_return co_await area_.write_slot(own_);
}

/// Returns false if the slot was taken over or the cluster area is gone. A damaged slot is rewritten.
Task<Result<bool>> ExclusiveClaim::beat() {
  CO_TRY(const FoundSlot found, co_await area_.read_slot(own_.id));
  if (!found.slot && !found.newer) {
    CO_TRY(const Header header, co_await area_.read_header());
    if (header.cluster != own_.cluster) co_return false;
  } else if (!is_own(found)) {
    co_return false;
  }
  ++own_.heartbeat;
  own_.wall_ms = milliseconds_of(executor_.clock().wall());
  CO_TRY_VOID(co_await area_.write_slot(own_));
  co_return true;
}

Task<void> ExclusiveClaim::stay(Event& over) {
  for (;;) {
    // Retry while the disk does not respond.
    const Result<bool> beaten = co_await beat();
    if (beaten && !*beaten) break;
    if (co_await over.wait_until(executor_.now() + interval_)) break;
  }
  co_await leave();
}

Task<void> ExclusiveClaim::leave() {
  const Result<FoundSlot> found = co_await area_.read_slot(own_.id);
  // If this fails, the heartbeat just stops, and the next node recovers the slot.
  if (found && is_own(*found)) static_cast<void>(co_await area_.write_slot(before_));
  if (options_.fencer != nullptr) static_cast<void>(co_await options_.fencer->leave_in_force());
}

}  // namespace corral::cluster
