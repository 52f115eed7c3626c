/// Which members go on after they have stopped hearing each other, and the votes that operators see. Pure.
#pragma once

#include <algorithm>
#include <bitset>
#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "dlm/cluster/area/area_format.h"

namespace corral::cluster {

/// A member whose heartbeats are on the disk.
struct Voter {
  NodeId node;
  std::string name{};           ///< empty where another node has its slot by now
  std::uint32_t health = 0;     ///< 0 to 100; at 0 it yields to sound ones
  std::bitset<kSlots> hears{};  ///< as its slot says
  SlotEvidence evidence{};
};

/// True if all hear each other, both ways.
bool all_hear_each_other(std::span<const Voter> voters);

/// The pairs that do not hear each other both ways.
std::size_t broken_links(std::span<const Voter> voters);

/// The best set in which all hear each other, ascending. "Network partitions" in docs/internals/MEMBERSHIP.md lists the
/// criteria. Every node that sees the same slots gets the same result, so a new criterion needs a new
/// version of the rules (kRules).
std::vector<NodeId> survivors(std::span<const Voter> voters, QuorumPolicy policy = QuorumPolicy::last_man_standing);
/// The survivors that would have lost with the reverse order of names.
std::vector<NodeId> survivors_by_name(std::span<const Voter> voters, QuorumPolicy policy);

/// The votes as clusters with a quorum disk count them: a vote for each node, and, where the last node may go on alone,
/// one less than the nodes for the disk.
struct Votes {
  std::uint32_t nodes = 0;     ///< votes of the members
  std::uint32_t disk = 0;      ///< the disk's, where it has any
  std::uint32_t expected = 0;  ///< of all nodes that have not left orderly, and of the disk
  std::uint32_t quorum = 0;    ///< more than half of what is expected

  std::uint32_t total() const { return nodes + disk; }
  bool quorate() const { return total() >= quorum; }
};
/// How many of a view's absent nodes an operator has expelled since: they have no votes any more.
template <class Names>
std::size_t expelled_absent(const std::vector<NameDigest>& absent, const Names& expelled) {
  return static_cast<std::size_t>(std::ranges::count_if(
      expelled, [&](const std::string& name) { return std::ranges::find(absent, digest_of(name)) != absent.end(); }));
}

Votes count_votes(QuorumPolicy policy, std::uint32_t members, std::uint32_t expected_nodes);

}  // namespace corral::cluster
