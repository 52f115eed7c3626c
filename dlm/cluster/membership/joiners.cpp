#include "dlm/cluster/membership/joiners.h"

#include <algorithm>
#include <iterator>

namespace corral::cluster {

void Joiners::view_installed() {
  std::erase_if(joiners_, [this](const auto& joiner) { return node_.view.contains(joiner.first); });
  for (auto& [member, joiner] : joiners_)
    joiner.admitted = false;
}

void Joiners::admit(const Scan& scan) {
  for (auto joiner = joiners_.begin(); joiner != joiners_.end();) {
    const bool asks = look_at(joiner->first, joiner->second, scan);
    joiner = asks ? std::next(joiner) : joiners_.erase(joiner);
  }
}

/// Returns false if the joiner has stopped asking, or was refused.
bool Joiners::look_at(Member joiner, Joiner& state, const Scan& scan) {
  if (!node_.incarnations.hears(joiner)) return false;
  // Its claim was durable before it asked, so any scan started since then shows it.
  if (!state.asked) {
    state.asked = scan.ended;
    node_.act(LookAgain{});
  }
  if (scan.began < *state.asked) return true;
  if (auto objection = objection_to(joiner, state)) {
    node_.send(joiner, *std::move(objection));
    return false;
  }
  if (!has_to_wait(joiner)) state.admitted = true;
  return true;
}

/// The reason why the joiner can never be admitted, if there is one.
std::optional<MembershipMessage> Joiners::objection_to(Member joiner, const Joiner& state) const {
  if (!node_.incarnations.holds(joiner)) {
    const Slot* slot = node_.incarnations.slot(joiner.node);
    const bool taken = slot != nullptr && slot->state != SlotState::free;
    return MembershipMessage{.type = MembershipMessage::Type::refuse,
                             .number = taken ? 1u : 0u,
                             .text =
                                 "its slot does not show on the cluster's disk: this volume is a copy of the "
                                 "cluster's; give the copy its own cluster identity (corral tune -U random)"};
  }
  const Slot& slot = *node_.incarnations.slot(joiner.node);
  if (!node_.version_with(joiner.node))
    return MembershipMessage{.type = MembershipMessage::Type::refuse,
                             .text = no_common_version({slot.name, slot.protocols()}, node_.speaker())};
  if (node_.incarnations.expelled().contains(slot.name))
    return MembershipMessage{.type = MembershipMessage::Type::refuse, .text = expelled(slot.name).message()};
  for (const Slot* other : node_.incarnations.occupied()) {
    if (other->id == joiner.node || other->name != slot.name) continue;
    // The joiner's previous incarnation may have ended just before it asked.
    const bool seen_since = node_.incarnations.monitor().last_scan() - *state.asked >= node_.timing.late_after;
    if (node_.view.contains(other->member()) && node_.incarnations.life(other->id) == Life::alive && seen_since)
      return MembershipMessage{
          .type = MembershipMessage::Type::refuse,
          .text = fmt::format("the name {} belongs to a live node (slot {}): give every node a unique name", slot.name,
                              other->id.value)};
  }
  return std::nullopt;
}

/// The joiner waits for an earlier slot of the same node that is not known to be dead, and for all pending recoveries.
/// It would not know about them, and would treat their locks as free.
bool Joiners::has_to_wait(Member joiner) const {
  if (!recoveries_.all_done() || node_.view.find(joiner.node)) return true;
  if (!is_reached_by_all(joiner) || !reaches_admitted(joiner)) return true;
  const std::string& name = node_.incarnations.slot(joiner.node)->name;
  return std::ranges::any_of(node_.incarnations.occupied(), [&](const Slot* other) {
    if (other->id == joiner.node) return false;
    return other->name == name ||
           (!node_.view.contains(other->member()) && node_.incarnations.life(other->id) == Life::dead);
  });
}

/// A member may not count the connection yet (ReachablePeers). Admitting the joiner would then create a partition.
bool Joiners::is_reached_by_all(Member joiner) const {
  return std::ranges::all_of(node_.view.members, [&](const Member& member) {
    if (member == node_.self) return node_.incarnations.hears(joiner);
    return !node_.incarnations.holds(member) || node_.incarnations.slot(member.node)->hears[joiner.node.value];
  });
}

/// Joiners that enter the same view must be connected too. Otherwise one of them waits until the other is a member, and
/// is refused if it still cannot reach that member.
bool Joiners::reaches_admitted(Member joiner) const {
  return std::ranges::all_of(joiners_, [&](const auto& entry) {
    const auto& [other, state] = entry;
    if (other == joiner || !state.admitted || !node_.incarnations.holds(other)) return true;
    return node_.incarnations.slot(other.node)->hears[joiner.node.value] &&
           node_.incarnations.slot(joiner.node)->hears[other.node.value];
  });
}

std::vector<Member> Joiners::admitted() const {
  std::vector<Member> members;
  for (const auto& [member, joiner] : joiners_) {
    const Life life = node_.incarnations.life(member.node);
    if (joiner.admitted && node_.incarnations.holds(member) && node_.incarnations.hears(member) && life != Life::late &&
        life != Life::dead)
      members.push_back(member);
  }
  return members;
}

std::set<NameDigest> Joiners::names() const {
  std::set<NameDigest> found;
  for (const auto& [member, joiner] : joiners_) {
    if (node_.incarnations.hears(member) && node_.incarnations.holds(member) &&
        node_.incarnations.life(member.node) != Life::dead)
      found.insert(digest_of(node_.incarnations.slot(member.node)->name));
  }
  return found;
}

}  // namespace corral::cluster
