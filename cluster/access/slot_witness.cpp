#include "cluster/access/slot_witness.h"

namespace corral::cluster {

namespace {
/// The delay between the two replies that must agree before a disk counts as a copy.
constexpr Duration kSecondLook = std::chrono::milliseconds(250);
}  // namespace

Task<SameDisk> SlotWitness::ask_once(const ClusterArea& area, const Slot& node, NodeId about) {
  const Result<FoundSlot> before = co_await area.read_slot(about);
  const Answer answer = co_await question(node, about);
  if (!answer.is_member) co_return SameDisk::unheard;
  const Result<FoundSlot> after = co_await area.read_slot(about);
  if (!answer.slot || !before || !before->slot || !after || !after->slot) co_return SameDisk::untold;
  co_return lies_between(*before->slot, *answer.slot, *after->slot) ? SameDisk::yes : SameDisk::no;
}

/// A delayed write that frees a slot can briefly roll it back (Membership::free_slot), so the mismatch must show twice.
Task<SameDisk> SlotWitness::ask(ClusterArea area, Slot node, NodeId about) {
  const SameDisk first = co_await ask_once(area, node, about);
  if (first != SameDisk::no) co_return first;
  co_await executor_.sleep_for(kSecondLook);
  co_return co_await ask_once(area, node, about);
}

}  // namespace corral::cluster
