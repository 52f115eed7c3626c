#include "cluster/membership/arbiter.h"

#include <algorithm>

#include "cluster/fencer.h"

namespace corral::cluster {

namespace {
/// True if the survivors cannot evict this node. With watchdog fencing they must wait until its heartbeat stops, and on
/// an image file until it closes the file.
bool must_end_by_itself(const ThisNode& node) {
  const Slot* own = node.incarnations.slot(node.self.node);
  return node.header.settings.fence == FencePolicy::watchdog ||
         (own != nullptr && way_of_key(own->key) == FencingWay::life_locks);
}
}  // namespace

void Arbiter::view_installed() {
  outvoted_ = false;
  split_since_.reset();
}

bool Arbiter::goes_on(Member member) const {
  return std::ranges::find(survivors_, member) != survivors_.end();
}

void Arbiter::judge(const Scan& scan) {
  survivors_.clear();
  for (const NodeId& node : remaining(scan.ended))
    survivors_.push_back(*node_.view.find(node));
  const bool put_out = !goes_on(node_.self);
  const bool few = too_few();
  outvoted_ = put_out || few;
  leads_ = !outvoted_ && survivors_.front() == node_.self;
  if (put_out && !few && must_end_by_itself(node_))
    node_.end(
        MembershipEnded::Why::lost,
        Error(ESTALE, "this node is on the losing side of a network partition, and the others continue without it"));
}

/// All live members, or one side of a lasting partition.
std::vector<NodeId> Arbiter::remaining(Time now) {
  const std::vector<Voter> voters = living_voters();
  std::vector<NodeId> nodes;
  nodes.reserve(voters.size());
  for (const Voter& voter : voters)
    nodes.push_back(voter.node);
  if (all_hear_each_other(voters)) {
    split_since_.reset();
  } else if (!split_since_) {
    split_since_ = now;
  }
  const Duration apart = split_since_ ? now - *split_since_ : Duration::zero();
  const bool lasts = split_since_ && apart >= node_.timing.link_grace / 2;
  const std::vector<NodeId> staying = lasts ? cluster::survivors(voters, node_.header.settings.quorum) : nodes;
  endangered_ = std::ranges::find(staying, node_.self.node) == staying.end();
  // The connectivity of a node with a late heartbeat is unknown. It will resume or be declared dead.
  const bool split = split_since_ && apart >= node_.timing.link_grace && !any_late();
  return split ? staying : nodes;
}

/// The members that still write heartbeats, with the peers they reach. This node's own entry comes from memory.
std::vector<Voter> Arbiter::living_voters() const {
  std::vector<Voter> voters;
  for (const Member& member : node_.view.members) {
    const Slot* slot = node_.incarnations.slot(member.node);
    if (member == node_.self) {
      voters.push_back({.node = node_.self.node,
                        .name = node_.options.name,
                        .health = node_.options.health,
                        .hears = node_.incarnations.heard()});
    } else if (!node_.incarnations.is_dead(member) && !node_.incarnations.is_expelled(member) &&
               !node_.incarnations.has_left(member)) {
      // If another node overwrote its slot, its connectivity is unknown until its next heartbeat.
      voters.push_back(node_.incarnations.holds(member)
                           ? Voter{member.node, slot->name, slot->health, slot->hears, slot->rules}
                           : Voter{member.node});
    }
  }
  return voters;
}

bool Arbiter::any_late() const {
  return std::ranges::any_of(node_.view.members, [this](const Member& member) {
    return member != node_.self && node_.incarnations.life(member.node) == Life::late &&
           !node_.incarnations.process_ended(member) && !node_.incarnations.is_expelled(member) &&
           !node_.incarnations.has_left(member);
  });
}

/// True if the policy requires a majority, and the surviving members are not one.
bool Arbiter::too_few() const {
  return survivors_.size() < node_.view.members.size() && node_.header.settings.quorum == QuorumPolicy::majority &&
         (survivors_.size() + returned_nodes()) * 2 <= expected_.count();
}

/// Failed nodes that are asking to rejoin as a new incarnation. Their votes count as present. Otherwise a cluster that
/// had lost its majority could never admit them.
std::size_t Arbiter::returned_nodes() const {
  const std::set<NameDigest> names = joiners_.names();
  return static_cast<std::size_t>(std::ranges::count_if(names, [this](NameDigest name) {
    return expected_.is_absent(name) || std::ranges::any_of(node_.view.members, [&](const Member& member) {
             return !goes_on(member) && node_.name_of(member) == name;
           });
  }));
}

}  // namespace corral::cluster
