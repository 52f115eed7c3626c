#include "dlm/cluster/membership/join_protocol.h"

#include <algorithm>
#include <set>
#include <span>

#include "dlm/cluster/net/address.h"

namespace corral::cluster {

std::optional<JoinProtocol::FirstView> JoinProtocol::scanned(const Scan& scan) {
  if (!first_scan_) first_scan_ = scan.began;
  if (std::holds_alternative<Asking>(phase_)) return ask(scan);
  if (std::holds_alternative<Electing>(phase_)) return elect(scan);
  if (std::holds_alternative<Claiming>(phase_))
    check_claim(scan);
  else
    look_for_slot(scan);
  return std::nullopt;
}

/// Abandons the claim and looks for another slot.
void JoinProtocol::restart() {
  phase_ = Starting{};
  node_.incarnations.forget_connections();
}

/// Claims a free slot, or a dead node's if none is free and all nodes are dead.
void JoinProtocol::look_for_slot(const Scan& scan) {
  std::vector<NodeId> free;
  std::vector<NodeId> dead;
  std::uint32_t damaged = 0;
  for (std::uint32_t i = 0; i < node_.options.journals; ++i) {
    const NodeId node(i);
    const Slot* slot = node_.incarnations.slot(node);
    if (node_.incarnations.monitor().is_damaged(node)) {
      ++damaged;
      continue;
    }
    if (slot == nullptr) continue;
    if (slot->state == SlotState::free) free.push_back(node);
    if (slot->state != SlotState::free && node_.incarnations.life(node) == Life::dead) dead.push_back(node);
  }
  all_free_at_ = free.size() == node_.options.journals ? std::optional(scan.began) : std::nullopt;
  if (!free.empty()) {
    const auto cost = [this](NodeId node) { return cost_of(*node_.incarnations.slot(node)); };
    const int least = cost(*std::ranges::min_element(free, {}, cost));
    std::erase_if(free, [&](NodeId node) { return cost(node) != least; });
    return claim(free[claims_ == 0 ? 0 : random_.below(free.size())], std::nullopt);
  }
  // The owner of a damaged slot is not taken for dead: may_live() makes this node wait for it after the claim.
  if (!dead.empty() && dead.size() + damaged == node_.options.journals) {
    const NodeId node = dead[random_.below(dead.size())];
    return claim(node, node_.incarnations.slot(node)->member());
  }
  if (damaged == node_.options.journals && scan.began - *first_scan_ > node_.timing.failure_timeout)
    node_.end(MembershipEnded::Why::refused, Error(EIO, "all slots of the cluster area are damaged: run fsck.corral"));
  if (scan.began - *first_scan_ > 3 * node_.timing.failure_timeout && dead.empty())
    node_.end(MembershipEnded::Why::refused,
              Error(ENOSPC, fmt::format("all {} journals are in use: unmount the volume on a node, or add a journal "
                                        "(corral journals add, on a node that has it mounted)",
                                        node_.options.journals)));
}

/// Ranks a free slot, and lower is better. This node's previous slot is best: its last incarnation has ended, so the
/// slot's record of that fence can be cleared. Next come slots that record no fenced incarnation.
int JoinProtocol::cost_of(const Slot& free) const {
  const bool own = free.name == node_.options.name;
  const bool fenced = free.fenced != FencedLife::none;
  if (own) return fenced ? 0 : 1;
  // The view has only a hash of an absent voter's name, and an operator needs the name in the slot to expel that voter.
  // If every free slot names an absent voter, the oldest vote is dropped (ExpectedNodes::with_absent()).
  const std::vector<NameDigest>& absent = node_.record.absent;
  const auto voter = std::ranges::find(absent, digest_of(free.name));
  if (node_.header.settings.quorum == QuorumPolicy::majority && voter != absent.end())
    return 4 + static_cast<int>(voter - absent.begin());
  return fenced ? 3 : 2;
}

void JoinProtocol::claim(NodeId node, std::optional<Member> victim) {
  ++claims_;
  const Slot* found = node_.incarnations.slot(node);
  node_.self = {node, std::max(node_.options.incarnation + claims_, found->incarnation + 1)};
  // If this node held the slot before, that incarnation has ended. Another node's is remembered anonymously.
  const bool another = found->name != node_.options.name && (victim || found->fenced == FencedLife::last);
  node_.fenced_before = another || found->fenced == FencedLife::earlier ? FencedLife::earlier : FencedLife::none;
  node_.displaced = victim;
  phase_ = Claiming{};
  node_.act(ClaimSlot{node_.next_slot(SlotState::joining), victim});
}

void JoinProtocol::claimed(Time now, const Result<>& result) {
  if (result) {
    phase_ = Claiming{.written = now};
    if (all_free_at_ && now - *all_free_at_ > node_.timing.claim_wait / 2) all_free_at_.reset();
    node_.lease.slot_claimed(now);
    return;
  }
  phase_ = Starting{};
  // Another node won the race, but other slots may be free.
  if (result.error().code() == EAGAIN) node_.act(LookAgain{});
}

void JoinProtocol::check_claim(const Scan& scan) {
  const std::optional<Time> written = std::get<Claiming>(phase_).written;
  if (!written || scan.began < *written) return;
  if (!node_.incarnations.holds(node_.self) || node_.incarnations.slot(node_.self.node)->name != node_.options.name) {
    phase_ = Starting{};
    node_.act(LookAgain{});
    return;
  }
  if (scan.began < *written + node_.timing.claim_wait) return;
  phase_ = Asking{.unheard_since = scan.ended};
  node_.act(OpenLink{node_.self});
  node_.act(LookAgain{});
}

std::optional<JoinProtocol::FirstView> JoinProtocol::ask(const Scan& scan) {
  if (node_.incarnations.slot(node_.self.node) != nullptr && !node_.incarnations.holds(node_.self)) {
    // Another node is claiming the same slot, or has declared this one dead.
    restart();
    return std::nullopt;
  }
  // This node was admitted, but the commit message was lost.
  const View& recorded = node_.record.view;
  if (recorded.number && recorded.contains(node_.self)) return FirstView{.record = node_.record, .founded = false};
  if (a_member_may_live()) {
    ask_members(scan);
    return std::nullopt;
  }
  phase_ = Asking{.unheard_since = scan.ended};
  if (a_lower_joiner_may_live()) return std::nullopt;
  phase_ = Electing{.unheard_since = scan.ended};
  return elect(scan);
}

void JoinProtocol::ask_members(const Scan& scan) {
  if (const std::optional<Member> unheard = unheard_member()) {
    // A node must reach all members to join. Otherwise it would create a partition, and one side would be fenced.
    if (is_in_vain(scan, *unheard)) node_.free_slot_and_end(MembershipEnded::Why::refused, unreachable(*unheard));
    return;
  }
  phase_ = Asking{.unheard_since = scan.ended};
  for (const Member& member : node_.record.view.members)
    node_.send(member, {.type = MembershipMessage::Type::join, .number = node_.version_with(member.node).value_or(0)});
}

void JoinProtocol::refused(const MembershipMessage& reply) {
  if (reply.number == 1) return restart();
  node_.free_slot_and_end(MembershipEnded::Why::refused, Error(EPERM, reply.text));
}

/// Whether any member may be alive, in the recorded view or in one whose record was lost.
bool JoinProtocol::a_member_may_live() const {
  const auto is_living_member = [this](const Slot* slot) {
    return slot->state == SlotState::member && slot->member() != node_.self &&
           node_.incarnations.life(slot->id) != Life::dead;
  };
  return std::ranges::any_of(node_.record.view.members, [this](const Member& member) { return may_live(member); }) ||
         std::ranges::any_of(node_.incarnations.occupied(), is_living_member);
}

/// Whether the disk shows that a member of the recorded view may be alive.
bool JoinProtocol::may_live(Member member) const {
  const Life life = node_.incarnations.life(member.node);
  const Slot* slot = node_.incarnations.slot(member.node);
  if (slot == nullptr || node_.incarnations.holds(member)) return life != Life::dead;
  if (slot->state == SlotState::free || slot->member() == node_.self) return false;
  // Another node has claimed its slot. A live member would overwrite that claim with its next heartbeat.
  return life == Life::unknown || life == Life::late;
}

bool JoinProtocol::a_lower_joiner_may_live() const {
  return std::ranges::any_of(node_.incarnations.occupied(), [this](const Slot* slot) {
    return slot->id < node_.self.node && node_.incarnations.life(slot->id) != Life::dead;
  });
}

/// A member of the recorded view that may be alive and that this node cannot reach.
std::optional<Member> JoinProtocol::unheard_member() const {
  for (const Member& member : node_.record.view.members) {
    if (may_live(member) && !node_.incarnations.hears(member)) return member;
  }
  return std::nullopt;
}

/// True when the wait for a connection to a live member has timed out.
bool JoinProtocol::is_in_vain(const Scan& scan, Member unheard) const {
  const bool is_foreign = !node_.version_with(unheard.node) && node_.incarnations.life(unheard.node) == Life::alive;
  return is_foreign || scan.ended - std::get<Asking>(phase_).unheard_since > 3 * node_.timing.failure_timeout;
}

/// The error for that timeout.
Error JoinProtocol::unreachable(Member member) const {
  if (node_.incarnations.monitor().is_damaged(member.node))
    return Error(EIO, fmt::format("slot {} of the cluster area is damaged, and its node may be alive: unmount the "
                                  "volume everywhere and run fsck.corral",
                                  member.node.value));
  const Slot* slot = node_.incarnations.slot(member.node);
  const std::string name = slot != nullptr ? slot->name : "?";
  if (!node_.version_with(member.node))
    return Error(EPROTONOSUPPORT, no_common_version(node_.speaker(), {name, slot->protocols()}));
  if (node_.incarnations.peers().only_small_packets(name))
    return Error(EHOSTUNREACH, fmt::format("node {} is up, but its large packets are dropped (MTU mismatch?): set the "
                                           "same MTU on both hosts and on all switches between them",
                                           name));
  // The node in the higher slot connects.
  const bool connects = member.node < node_.self.node && slot != nullptr;
  std::string addresses;
  for (const Address& address : connects ? slot->addresses : node_.options.addresses)
    addresses += (addresses.empty() ? "" : ", ") + describe_address(address);
  return Error(
      EHOSTUNREACH,
      fmt::format("node {} is alive (it writes heartbeats) but unreachable: check network, firewall and port {}; "
                  "node {} is tried at {}, and -o addr= on that node sets other addresses",
                  name, connects ? slot->port : node_.options.port, connects ? name : node_.options.name, addresses));
}

/// No member is alive, so this node writes a view of itself and checks that it persists. Two racing nodes write the
/// same copy within the election window, and after the longer wait both see the later write. An unopposed node skips
/// the wait: a node that claims a slot later reads the view only after claim_wait, and finds it written.
std::optional<JoinProtocol::FirstView> JoinProtocol::elect(const Scan& scan) {
  Electing& election = std::get<Electing>(phase_);
  if (election.is_recording()) return std::nullopt;
  if (election.holds_from) return check_election(scan);
  if (a_member_may_live() || a_lower_joiner_may_live() || !node_.incarnations.holds(node_.self)) {
    phase_ = Asking{election.unheard_since};
  } else if (!a_lower_slot_is_torn(scan) && fence_all_dead()) {
    election.looked = scan.began;
    node_.act(RecordView{node_.record_of(node_.next_number(), {node_.self})});
  }
  return std::nullopt;
}

std::optional<JoinProtocol::FirstView> JoinProtocol::check_election(const Scan& scan) {
  const Electing& election = std::get<Electing>(phase_);
  if (scan.began < *election.holds_from) return std::nullopt;
  const View& recorded = scan.record.view;
  if (recorded.number && recorded.members == std::vector{node_.self} && node_.incarnations.holds(node_.self))
    return FirstView{.record = scan.record, .founded = true};
  phase_ = Asking{election.unheard_since};
  return std::nullopt;
}

void JoinProtocol::recorded(Time now, bool written) {
  Electing& election = std::get<Electing>(phase_);
  const Duration taken = now - *election.looked;
  if (written && taken <= node_.timing.election_window) {
    const bool unopposed = taken <= node_.timing.claim_wait / 2 && is_unopposed(now);
    election.holds_from = unopposed ? now : now + node_.timing.election_wait;
    if (unopposed) node_.act(LookAgain{});
    return;
  }
  // This view may overwrite, now or later, that of a node that was first. Nobody, including this node, may take it as
  // proof of membership, so the node restarts as a new incarnation.
  node_.act(FreeSlot{node_.self});
  first_scan_.reset();
  restart();
}

/// Returns true when every dead node is fenced and its lease has expired.
bool JoinProtocol::fence_all_dead() {
  std::set<Member> dead;
  for (const Slot* slot : node_.incarnations.occupied()) {
    if (slot->member() != node_.self && node_.incarnations.life(slot->id) == Life::dead) dead.insert(slot->member());
  }
  bool all = true;
  for (const Member& member : dead) {
    if (node_.incarnations.is_gone(member)) continue;
    node_.fence(member);
    all = false;
  }
  return all;
}

/// True if no other node can be writing a founding view. Either no other node is joining, or all were still in their
/// claim wait when this node's claim was written. They then see it before they elect, and defer to the lower slot until
/// they may declare this node dead.
bool JoinProtocol::is_unopposed(Time now) const {
  const bool seen_by_all = all_free_at_ && now - *all_free_at_ < node_.timing.lease;
  for (std::uint32_t i = 0; i < node_.options.journals; ++i) {
    const Slot* slot = node_.incarnations.slot(NodeId(i));
    if (slot == nullptr) return false;
    if (slot->state == SlotState::free || slot->member() == node_.self) continue;
    if (!seen_by_all || slot->state != SlotState::joining || slot->id <= node_.self.node) return false;
  }
  return true;
}

/// A torn slot may belong to a node that relies on being seen. One that stays torn is corrupt.
bool JoinProtocol::a_lower_slot_is_torn(const Scan& scan) {
  std::optional<Time>& since = std::get<Electing>(phase_).torn_since;
  const auto lower = std::span(scan.slots).first(std::min<std::size_t>(node_.self.node.value, scan.slots.size()));
  if (std::ranges::all_of(lower, [](const FoundSlot& found) { return found.slot.has_value(); }))
    since.reset();
  else if (!since)
    since = scan.ended;
  return since && scan.began - *since < node_.timing.election_wait;
}

}  // namespace corral::cluster
