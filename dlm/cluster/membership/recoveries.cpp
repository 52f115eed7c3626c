#include "dlm/cluster/membership/recoveries.h"

#include <iterator>

namespace corral::cluster {

std::vector<Member> Recoveries::gone_by(const View& next) const {
  std::vector<Member> gone;
  if (!node_.view.number) {
    for (const Slot* slot : node_.incarnations.occupied()) {
      if (!next.find(slot->id) && !node_.incarnations.joins(slot->id)) gone.push_back(slot->member());
    }
  }
  for (const Member& member : node_.view.members) {
    if (!next.contains(member)) gone.push_back(member);
  }
  return gone;
}

void Recoveries::view_installed(const ViewInstalled& event) {
  unrecovered_.insert(event.gone.begin(), event.gone.end());
  // A joiner that was wrongly taken for dead is reported as recovered before the new view, which lists it as a live
  // member.
  for (const Member& member : event.view.members)
    report_recovered(member);
  replaying_all_ = event.first;
}

void Recoveries::excuse_left(const std::vector<Member>& gone) {
  for (const Member& member : gone)
    if (node_.incarnations.has_left(member)) report_recovered(member);
}

/// Reports each member only once.
void Recoveries::report_recovered(Member member) {
  if (unrecovered_.erase(member) > 0) node_.act(NodeRecovered{member});
}

void Recoveries::announce_recovered(Member member) {
  if (!unrecovered_.contains(member)) return;
  report_recovered(member);
  for (const Member& other : node_.view.members) {
    if (!node_.incarnations.holds(other)) continue;
    node_.send(other,
               {.type = MembershipMessage::Type::recovered, .number = node_.view.number.value, .members = {member}});
  }
}

void Recoveries::recovered_by_leader(const std::vector<Member>& members) {
  for (const Member& member : members)
    report_recovered(member);
}

void Recoveries::notice_done() {
  // Recoveries by this node. The slot may have been reused without ever being seen free.
  std::erase_if(freeing_, [this](const Member& member) {
    if (node_.incarnations.holds(member)) return false;
    announce_recovered(member);
    return true;
  });
  std::erase_if(unrecovered_, [this](const Member& gone) {
    if (!is_recovered(gone)) return false;
    node_.act(NodeRecovered{gone});
    return true;
  });
}

bool Recoveries::is_recovered(Member gone) const {
  const Slot* slot = node_.incarnations.slot(gone.node);
  // A free slot names its last occupant. If that is an earlier incarnation, the write that freed it was a delayed one.
  const bool freed = slot != nullptr && node_.incarnations.monitor().last_scan() >= node_.installed &&
                     slot->state == SlotState::free && slot->incarnation >= gone.incarnation;
  // Or the incarnation turns out to be joining (see gone_by()): its heartbeat continues, unlike an evicted member's.
  // Another incarnation in the slot does not count, because it may have taken the slot from a dead node whose journal
  // is not replayed yet.
  const bool joiner = node_.incarnations.joins(gone.node) && slot->member() == gone &&
                      node_.incarnations.monitor().has_beaten_since(gone.node, node_.installed);
  return freed || node_.incarnations.has_left(gone) || node_.view.find(gone.node).has_value() || joiner;
}

void Recoveries::drive() {
  for (const Slot* slot : node_.incarnations.occupied()) {
    if (!node_.view.contains(slot->member()))
      recover_when_gone(slot->member(), node_.incarnations.is_dead(slot->member()));
  }
  for (const Member& member : unrecovered_) {
    const Slot* slot = node_.incarnations.slot(member.node);
    // If its slot was overwritten, or freed by a delayed write, only this node still knows about it.
    if (slot != nullptr && slot->incarnation != member.incarnation) recover_when_gone(member, true);
  }
}

void Recoveries::recover_when_gone(Member member, bool dead) {
  if (gave_up_ || replaying_.contains(member) || freeing_.contains(member)) return;
  if (node_.incarnations.is_gone(member)) {
    replaying_.insert(member);
    node_.act(RecoverNode{member});
  } else if (dead) {
    node_.fence(member);
  }
}

void Recoveries::replayed(Member member) {
  if (replaying_.erase(member) == 0) return;
  // A scan that still shows the slot in use must not restart the recovery, because another node may soon own the
  // journal.
  freeing_.insert(member);
  node_.act(FreeSlot{member, !node_.incarnations.process_ended(member) && !node_.incarnations.is_back(member)});
  if (!node_.incarnations.holds(member)) announce_recovered(member);
}

/// If the slot could not be freed, the next scan restarts the recovery.
void Recoveries::slot_freed(Member member, const Result<>& result) {
  if (!result) freeing_.erase(member);
}

void Recoveries::give_up(Member member) {
  gave_up_ = true;
  replaying_.erase(member);
}

}  // namespace corral::cluster
