#include "dlm/cluster/access/slot_clone_detector.h"

namespace corral::cluster {

namespace {
/// The delay between the two replies that must agree before a disk counts as a copy.
constexpr Duration kSecondLook = std::chrono::milliseconds(250);
}  // namespace

Task<SameDisk> SlotCloneDetector::ask_once(const ClusterArea& area, const Slot& node, NodeId about) {
  const Result<FoundSlot> before = co_await area.read_slot(about);
  const SlotReply reply = co_await query(node, about);
  // The secret changes only while no node runs, so this former member has another disk. Without proof of who replies,
  // a node that has a slot here must still count as this disk's.
  if (!reply.is_member && reply.has_other_secret && node.state == SlotState::free) co_return SameDisk::no;
  if (!reply.is_member) co_return SameDisk::no_reply;
  const Result<FoundSlot> after = co_await area.read_slot(about);
  if (!reply.slot || !before || !before->slot || !after || !after->slot) co_return SameDisk::undisclosed;
  co_return is_between_reads(*before->slot, *reply.slot, *after->slot) ? SameDisk::yes : SameDisk::no;
}

/// A delayed write that frees a slot can briefly roll it back (Membership::free_slot), so the mismatch must show twice.
Task<SameDisk> SlotCloneDetector::ask(ClusterArea area, Slot node, NodeId about) {
  const SameDisk first = co_await ask_once(area, node, about);
  if (first != SameDisk::no) co_return first;
  co_await executor_.sleep_for(kSecondLook);
  co_return co_await ask_once(area, node, about);
}

}  // namespace corral::cluster
