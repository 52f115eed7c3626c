#include "dlm/cluster/membership/arbitration.h"

#include <array>

#include "base/random.h"
#include "dlm/cluster/membership/membership_message.h"
#include "test/support/catch.h"

using namespace corral;
using namespace corral::cluster;

namespace {

using NodePairs = std::vector<std::pair<std::uint32_t, std::uint32_t>>;

/// Voters 0 to count - 1 that hear each other but for the pairs (first does not hear second).
std::vector<Voter> voters_without(std::uint32_t count, const NodePairs& deaf) {
  std::vector<Voter> voters;
  for (std::uint32_t i = 0; i < count; ++i) {
    voters.push_back({.node = NodeId(i), .health = 100, .hears = {}});
    for (std::uint32_t j = 0; j < count; ++j)
      voters.back().hears[j] = i != j;
  }
  for (const auto& [from, to] : deaf)
    voters[from].hears.reset(to);
  return voters;
}

std::vector<std::uint32_t> surviving(const std::vector<Voter>& voters) {
  std::vector<std::uint32_t> numbers;
  for (NodeId node : survivors(voters))
    numbers.push_back(node.value);
  return numbers;
}

/// Every subset tried: the size of the largest in which all hear each other.
std::size_t largest(const std::vector<Voter>& voters) {
  std::size_t best = 0;
  for (std::uint32_t set = 0; set < 1u << voters.size(); ++set) {
    std::vector<Voter> chosen;
    for (std::size_t i = 0; i < voters.size(); ++i) {
      if ((set >> i & 1) != 0) chosen.push_back(voters[i]);
    }
    if (all_hear_each_other(chosen)) best = std::max(best, chosen.size());
  }
  return best;
}

using Numbers = std::vector<std::uint32_t>;

}  // namespace

TEST_CASE("a node that hears all others stays, the larger set wins, then health, then the lowest node") {
  CHECK(surviving(voters_without(3, {})) == Numbers{0, 1, 2});
  CHECK(surviving(voters_without(3, {{0, 1}, {0, 2}})) == Numbers{1, 2});
  CHECK(surviving(voters_without(2, {{0, 1}, {1, 0}})) == Numbers{0});
  CHECK(surviving(voters_without(3, {{2, 0}})) == Numbers{0, 1});
  const NodePairs halves{{0, 2}, {0, 3}, {1, 2}, {1, 3}};
  CHECK(surviving(voters_without(4, halves)) == Numbers{0, 1});
  std::vector<Voter> sick = voters_without(4, halves);
  sick[1].health = 99;
  CHECK(surviving(sick) == Numbers{2, 3});
  CHECK(surviving({}).empty());
}

TEST_CASE("the first name wins among equals") {
  const NodePairs halves{{0, 2}, {0, 3}, {1, 2}, {1, 3}};
  std::vector<Voter> voters = voters_without(4, halves);
  const std::array names{"d", "c", "b", "a"};
  for (std::size_t i = 0; i < names.size(); ++i)
    voters[i].name = names[i];
  CHECK(surviving(voters) == Numbers{2, 3});
}

TEST_CASE("nodes that are not sound yield to sound ones, few as these may be") {
  // Two of three cannot reach what the health program looks for.
  std::vector<Voter> voters = voters_without(3, {{0, 2}, {1, 2}});
  voters[0].health = 0;
  voters[1].health = 0;
  CHECK(surviving(voters) == Numbers{2});
  voters[1].health = 1;
  CHECK(surviving(voters) == Numbers{0, 1});
  // Where all hear each other no node yields, and where no node is sound size decides as ever.
  std::vector<Voter> together = voters_without(3, {});
  together[1].health = 0;
  CHECK(surviving(together) == Numbers{0, 1, 2});
  std::vector<Voter> unsound = voters_without(3, {{0, 2}, {1, 2}});
  for (Voter& voter : unsound)
    voter.health = 0;
  CHECK(surviving(unsound) == Numbers{0, 1});
  // One sound node is no majority: if the others yielded to it, no node could go on.
  voters[1].health = 0;
  CHECK(survivors(voters, QuorumPolicy::majority) == std::vector<NodeId>{NodeId(0), NodeId(1)});
}

TEST_CASE("the set that survives is the largest there is, and all hear each other in it") {
  Random random(5);
  for (int round = 0; round < 300; ++round) {
    const auto count = static_cast<std::uint32_t>(random.between(1, 9));
    std::vector<Voter> voters = voters_without(count, {});
    for (Voter& voter : voters) {
      for (std::uint32_t j = 0; j < count; ++j) {
        if (random.chance(1, 3)) voter.hears.reset(j);
      }
    }
    std::vector<Voter> chosen;
    for (NodeId node : survivors(voters))
      chosen.push_back(voters[node.value]);
    CHECK(all_hear_each_other(chosen));
    CHECK(chosen.size() == largest(voters));
  }
}

TEST_CASE("64 nodes are arbitrated in no time, however they hear each other") {
  Random random(6);
  std::vector<Voter> voters = voters_without(kSlots, {});
  for (Voter& voter : voters) {
    for (std::uint32_t j = 0; j < kSlots; ++j) {
      if (random.chance(1, 20)) voter.hears.reset(j);
    }
  }
  CHECK(survivors(voters).size() > 1);
}

TEST_CASE("where no node is sound the same ones go on as where all are") {
  Random random(6);
  std::vector<Voter> voters = voters_without(kSlots, {});
  for (Voter& voter : voters) {
    voter.health = 0;
    for (std::uint32_t j = 0; j < kSlots; ++j) {
      if (random.chance(1, 8)) voter.hears.reset(j);
    }
  }
  std::vector<Voter> sound = voters;
  for (Voter& voter : sound)
    voter.health = 100;
  CHECK(survivors(voters) == survivors(sound));
}

TEST_CASE("votes are counted as with a quorum disk") {
  const Votes all = count_votes(QuorumPolicy::last_man_standing, 5, 5);
  CHECK((all.nodes == 5 && all.disk == 4 && all.expected == 9 && all.quorum == 5 && all.quorate()));
  CHECK(count_votes(QuorumPolicy::last_man_standing, 1, 5).quorate());
  CHECK_FALSE(count_votes(QuorumPolicy::last_man_standing, 0, 5).quorate());
  CHECK(count_votes(QuorumPolicy::majority, 3, 5).quorate());
  CHECK_FALSE(count_votes(QuorumPolicy::majority, 2, 4).quorate());
}

TEST_CASE("membership messages come back as they were sent, and other bytes are refused") {
  MembershipMessage message{.type = MembershipMessage::Type::prepare, .number = 77, .members = {}, .text = "why"};
  message.members = {{NodeId(1), Incarnation(5)}, {NodeId(9), Incarnation(6)}};
  std::vector<std::byte> bytes = encode(message);
  CHECK(*decode_membership(bytes) == message);
  for (std::size_t length = 0; length < bytes.size(); ++length)
    CHECK_FALSE(decode_membership(std::span(bytes).first(length)));
  bytes.push_back({});
  CHECK_FALSE(decode_membership(bytes));
  std::swap(message.members[0], message.members[1]);
  CHECK_FALSE(decode_membership(encode(message)));
  Random random(9);
  for (int round = 0; round < 2000; ++round) {
    std::vector<std::byte> noise(random.below(60));
    for (std::byte& byte : noise)
      byte = static_cast<std::byte>(random.below(10));
    (void)decode_membership(noise);
  }
}
