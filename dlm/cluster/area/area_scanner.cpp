#include "dlm/cluster/area/area_scanner.h"

#include <algorithm>
#include <utility>

namespace corral::cluster {

namespace {
/// Scans are a tenth of the failure timeout apart, and a node in a new journal's slot waits for three timeouts.
constexpr std::uint32_t kScansPerLookAtAll = 5;
}  // namespace

/// Reads the slots of the known journals. Journals may have been added since, so the other slots are checked
/// periodically, and at once if a view names one.
Task<Result<std::vector<FoundSlot>>> AreaScanner::read_slots(const View& recorded) {
  const std::uint32_t known = core_.node().options.journals;
  const bool named =
      std::ranges::any_of(recorded.members, [known](const Member& member) { return member.node.value >= known; });
  const bool all = named || scans_++ % kScansPerLookAtAll == 0;
  CO_TRY(std::vector<FoundSlot> slots, co_await area_.read_slots(all ? kSlots : known));
  healer_.note(slots);
  std::uint32_t needed = known;
  for (const Member& member : recorded.members)
    needed = std::max(needed, member.node.value + 1);
  while (slots.size() > needed && (!slots.back().slot || slots.back().slot->state == SlotState::free))
    slots.pop_back();
  co_return slots;
}

Task<Result<Scan>> AreaScanner::scan() {
  Scan scan{.began = executor_.now(), .ended = {}, .record = {}, .slots = {}};
  // Read the view first: every slot that it lists was written before it.
  CO_TRY(ClusterArea::HeaderAndView read, co_await area_.read_header_and_view());
  healer_.note(read);
  const ThisNode& node = core_.node();
  // To a member, a lost view is one that is older than its own: it renews no lease, and the leader records it again.
  const bool view_lost = read.invalid[kViewRecord] && read.invalid[kViewRecord + 1];
  if (view_lost && node.is_member()) read.view = ViewRecord{.cluster = node.header.cluster};
  CO_TRY(scan.record, std::move(read.view));
  if (read.header) {
    const Header& header = healer_.newest_header();
    scan.expelled = header.expelled;
    if (header.cluster == node.header.cluster) scan.settings = {header.generation, header.settings};
  }
  CO_TRY(scan.slots, co_await read_slots(scan.record.view));
  if (node.is_member() && (view_lost || read.bad_sector[kViewRecord] || read.bad_sector[kViewRecord + 1])) {
    bool is_ours = !view_lost || read.header;
    if (!is_ours) {
      CO_TRY(is_ours, co_await healer_.last_slot_is_ours());
    }
    // The missing copy may be the one that has removed this node.
    const std::optional<Slot>& own = scan.slots[node.self.node.value].slot;
    if (!own || own->state == SlotState::free || own->member() != node.self || !is_ours)
      co_return fail_corrupt(
          "cluster area: the view is damaged, and the other records do not show that this node is a member");
  }
  scan.rewrite_view = healer_.take_view_request();
  const auto newer = std::ranges::find(scan.slots, true, &FoundSlot::newer);
  if (newer != scan.slots.end() && core_.phase() != MembershipCore::Phase::member)
    co_return fail(EPROTONOSUPPORT, "{}", newer->problem);
  scan.ended = executor_.now();
  co_return scan;
}

}  // namespace corral::cluster
