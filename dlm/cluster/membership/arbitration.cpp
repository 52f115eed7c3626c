#include "dlm/cluster/membership/arbitration.h"

#include <algorithm>
#include <bit>
#include <tuple>
#include <utility>

#include "base/check.h"

namespace corral::cluster {

namespace {

using Mask = std::uint64_t;
static_assert(kSlots <= 64);

Mask bit(std::size_t index) {
  return Mask{1} << index;
}

bool are_linked(const Voter& a, const Voter& b) {
  return a.hears[b.node.value] && b.hears[a.node.value];
}

/// The evidence against a voter. Each kind outweighs any sum of the following kinds. A lossy link counts against both
/// ends, so the node that all bad links have in common stands out.
std::uint64_t suspicion_of(const Voter& voter, std::span<const Voter> voters) {
  const std::uint32_t slot = voter.node.value;
  std::uint64_t bad_links = 0;
  bool evicted = false;
  bool disputed = false;
  for (const Voter& other : voters) {
    const bool is_bad =
        !are_linked(voter, other) || voter.evidence.lossy[other.node.value] || other.evidence.lossy[slot];
    if (is_bad && other.node != voter.node) ++bad_links;
    evicted = evicted || other.evidence.evicted[slot];
    disputed = disputed || other.evidence.disputed[slot];
  }
  return (voter.evidence.unplugged ? bit(32) : 0) + (bad_links << 16) + (evicted ? 2 : 0) + (disputed ? 1 : 0);
}

/// Finds the best set of voters that are all joined to each other (Bron and Kerbosch, with a pivot). Voters are
/// indexes; of two equal sets the one with the first voter wins.
class CliqueSearch {
 public:
  CliqueSearch(std::span<const Voter> voters, QuorumPolicy policy) : voters_(voters), joined_(voters.size(), 0) {
    for (std::size_t a = 0; a < voters.size(); ++a) {
      if (voters[a].health != 0 || policy == QuorumPolicy::majority) counting_ |= bit(a);
      suspicions_.push_back(suspicion_of(voters[a], voters));
      for (std::size_t b = 0; b < voters.size(); ++b) {
        if (a != b && are_linked(voters[a], voters[b])) joined_[a] |= bit(b);
      }
    }
  }

  Mask best() {
    Mask all = 0;
    for (std::size_t i = 0; i < voters_.size(); ++i)
      all |= bit(i);
    extend(0, all, 0);
    return best_;
  }

 private:
  void extend(Mask chosen, Mask candidates, Mask excluded) {
    if (candidates == 0 && excluded == 0) {
      if (is_better(chosen, best_)) best_ = chosen;
      return;
    }
    if (rank(chosen | candidates) < rank(best_)) return;
    Mask pivot_joined = 0;
    for (Mask rest = candidates | excluded; rest != 0; rest &= rest - 1) {
      const Mask joined = joined_[static_cast<std::size_t>(std::countr_zero(rest))];
      if (std::popcount(joined & candidates) >= std::popcount(pivot_joined & candidates)) pivot_joined = joined;
    }
    for (Mask rest = candidates & ~pivot_joined; rest != 0; rest &= rest - 1) {
      const auto next = static_cast<std::size_t>(std::countr_zero(rest));
      extend(chosen | bit(next), candidates & joined_[next], excluded & joined_[next]);
      candidates &= ~bit(next);
      excluded |= bit(next);
    }
  }

  /// What comes before all else: how many nodes do not yield, then how many there are. Never less for a larger set.
  std::pair<int, int> rank(Mask set) const { return {std::popcount(set & counting_), std::popcount(set)}; }

  std::uint32_t health(Mask set) const {
    std::uint32_t sum = 0;
    for (; set != 0; set &= set - 1)
      sum += voters_[static_cast<std::size_t>(std::countr_zero(set))].health;
    return sum;
  }

  std::uint64_t suspicion(Mask set) const {
    std::uint64_t sum = 0;
    for (; set != 0; set &= set - 1)
      sum += suspicions_[static_cast<std::size_t>(std::countr_zero(set))];
    return sum;
  }

  bool is_better(Mask a, Mask b) const {
    if (rank(a) != rank(b)) return rank(a) > rank(b);
    if (health(a) != health(b)) return health(a) > health(b);
    if (suspicion(a) != suspicion(b)) return suspicion(a) < suspicion(b);
    const Mask differing = a ^ b;
    return differing != 0 && (a & differing & -differing) != 0;
  }

  std::span<const Voter> voters_;
  std::vector<Mask> joined_;
  std::vector<std::uint64_t> suspicions_;
  Mask counting_ = 0;  ///< voters that do not yield
  Mask best_ = 0;
};

std::vector<NodeId> best_set(std::span<const Voter> voters, QuorumPolicy policy, bool reverses_ties) {
  CHECK_INVARIANT(std::ranges::is_sorted(voters, {}, &Voter::node) && voters.size() <= kSlots);
  std::vector<Voter> ordered(voters.begin(), voters.end());
  std::ranges::sort(ordered, {}, [](const Voter& voter) { return std::tie(voter.name, voter.node); });
  if (reverses_ties) std::ranges::reverse(ordered);
  std::vector<NodeId> nodes;
  for (Mask set = CliqueSearch(ordered, policy).best(); set != 0; set &= set - 1)
    nodes.push_back(ordered[static_cast<std::size_t>(std::countr_zero(set))].node);
  std::ranges::sort(nodes);
  return nodes;
}

}  // namespace

std::size_t broken_links(std::span<const Voter> voters) {
  std::size_t broken = 0;
  for (std::size_t i = 0; i < voters.size(); ++i)
    broken += std::ranges::count_if(voters.first(i), [&](const Voter& other) { return !are_linked(voters[i], other); });
  return broken;
}

bool all_hear_each_other(std::span<const Voter> voters) {
  return broken_links(voters) == 0;
}

std::vector<NodeId> survivors(std::span<const Voter> voters, QuorumPolicy policy) {
  return best_set(voters, policy, false);
}

std::vector<NodeId> survivors_by_name(std::span<const Voter> voters, QuorumPolicy policy) {
  std::vector<NodeId> nodes;
  std::ranges::set_difference(best_set(voters, policy, false), best_set(voters, policy, true),
                              std::back_inserter(nodes));
  return nodes;
}

Votes count_votes(QuorumPolicy policy, std::uint32_t members, std::uint32_t expected_nodes) {
  CHECK_INVARIANT(members <= expected_nodes);
  Votes votes{.nodes = members, .expected = expected_nodes};
  if (policy == QuorumPolicy::last_man_standing && expected_nodes > 0) {
    votes.disk = members > 0 ? expected_nodes - 1 : 0;
    votes.expected = 2 * expected_nodes - 1;
  }
  votes.quorum = votes.expected / 2 + 1;
  return votes;
}

}  // namespace corral::cluster
