// The state machine by itself, in situations that whole clusters come into too seldom.
#include "dlm/cluster/membership/membership_core.h"

#include <algorithm>
#include <array>
#include <functional>

#include "test/support/catch.h"

using namespace corral;
using namespace corral::cluster;
using namespace std::chrono_literals;

namespace {

template <class Kind>
const Kind* find(const Actions& actions) {
  for (const Action& action : actions) {
    if (const Kind* found = std::get_if<Kind>(&action)) return found;
  }
  return nullptr;
}

/// One node, and what it finds on the disk: two slots and the view.
class Alone {
 public:
  explicit Alone(std::uint32_t slot) {
    for (std::uint32_t i = 0; i < 2; ++i)
      slots[i] = {.id = NodeId(i), .name = i == slot ? "self" : "other"};
  }

  /// A reading of the area half a second after the one before.
  Actions scan() {
    now += 500ms;
    if (writes_pass && core.next_heartbeat()) core.heartbeat_written(now, now, {});
    return core.scanned({.began = now,
                         .ended = now,
                         .record = record,
                         .slots = {{slots[0], {}}, {slots[1], {}}},
                         .expelled = expelled});
  }
  /// Claims its slot and holds it.
  void claim() {
    const Actions begun = scan();
    REQUIRE(find<ClaimSlot>(begun) != nullptr);
    self = find<ClaimSlot>(begun)->slot.member();
    slots[self.node.value] = find<ClaimSlot>(begun)->slot;
    core.claimed(now, {});
    while (core.phase() == MembershipCore::Phase::claiming)
      scan();
    REQUIRE(core.phase() == MembershipCore::Phase::asking);
  }
  void view(std::uint64_t number, std::vector<Member> members) {
    record = {.generation = record.generation + 1,
              .view = {.number = ViewNumber(number), .members = std::move(members)},
              .leader = NodeId(0),
              .expected_nodes = 2};
  }
  /// A connection comes up, and the peer's probe arrives.
  void connect(Member peer) {
    core.connected(peer);
    for (const MembershipMessage& message : proof_of_link())
      core.received(now, peer, message);
  }
  /// Slot 1 as a life that writes heartbeats has it.
  void beat(Incarnation incarnation, SlotState state) {
    slots[1].state = state;
    slots[1].incarnation = incarnation;
    ++slots[1].heartbeat;
  }

  Time now = Time{} + 1000s;
  bool writes_pass = true;
  MembershipCore core{{}, {.name = "self", .journals = 2, .incarnation = Incarnation(100)}, Random(1)};
  std::array<Slot, 2> slots;
  ViewRecord record;
  std::vector<std::string> expelled;
  Member self;
};

/// A member together with node 1, which is left out of the next view while its slot shows something else.
/// Returns what the node does until `member` may be replayed.
void replays_before_it_gives_on(Alone& alone, Member member, const std::function<void()>& show) {
  show();
  alone.view(6, {alone.self});
  bool fenced = false, replayed = false;
  for (int scans = 0; scans < 40 && !replayed; ++scans) {
    show();
    const Actions actions = alone.scan();
    INFO("scan " << scans);
    REQUIRE(find<NodeRecovered>(actions) == nullptr);
    if (const auto* fence = find<FenceNode>(actions); fence != nullptr && fence->victim == member) {
      fenced = true;
      alone.core.fenced(alone.now, member, {});
    }
    const auto* recover = find<RecoverNode>(actions);
    replayed = recover != nullptr && recover->member == member;
  }
  REQUIRE(fenced);
  REQUIRE(replayed);
  Actions done = alone.core.recovered(member);
  CHECK(find<FreeSlot>(done) != nullptr);
  if (alone.slots[1].incarnation == member.incarnation) {
    alone.slots[1].state = SlotState::free;
    done = alone.scan();
  }
  REQUIRE(find<NodeRecovered>(done) != nullptr);
  CHECK(find<NodeRecovered>(done)->member == member);
}

Member joined_with(Alone& alone) {
  const Member other{NodeId(1), Incarnation(500)};
  alone.claim();
  alone.beat(other.incarnation, SlotState::member);
  alone.view(5, {alone.self, other});
  REQUIRE(find<ViewInstalled>(alone.scan()) != nullptr);
  return other;
}

/// The same, and both hear each other.
Member connected_with(Alone& alone) {
  const Member other = joined_with(alone);
  alone.connect(other);
  alone.slots[1].hears.set(alone.self.node.value);
  return other;
}

/// This node looks when the other member's heart has beaten.
Actions beat_and_scan(Alone& alone, Member other) {
  alone.beat(other.incarnation, SlotState::member);
  return alone.scan();
}

}  // namespace

TEST_CASE("a member whose heartbeats are refused ends when its lease is long over") {
  Alone alone(0);
  joined_with(alone);
  alone.writes_pass = false;
  // They may land all the same: the others see a living node, and would wait for ever for what it has locked.
  const Time last = *alone.core.last_heartbeat();
  const MembershipEnded* ended = nullptr;
  Actions actions;
  while (ended == nullptr && alone.now - last < 1min) {
    alone.beat(Incarnation(500), SlotState::member);
    alone.scan();
    alone.core.next_heartbeat();
    actions = alone.core.heartbeat_written(alone.now, alone.now, fail(EIO, "lost its cache"));
    ended = find<MembershipEnded>(actions);
    if (alone.now - last < alone.core.timing().lease) REQUIRE(ended == nullptr);
  }
  REQUIRE(ended != nullptr);
  CHECK(ended->why == MembershipEnded::Why::lost);
  CHECK(ended->reason.message().find("lost its cache") != std::string::npos);
}

TEST_CASE("the last to leave has the volume to itself only when the dead can write no more") {
  Alone alone(0);
  const Member other = joined_with(alone);
  alone.core.leave();
  bool asked = false;
  for (int scans = 0; scans < 40; ++scans) {
    const Actions actions = alone.scan();
    asked |= find<FenceNode>(actions) != nullptr;
    REQUIRE(find<LastToLeave>(actions) == nullptr);
  }
  REQUIRE(asked);
  alone.core.fenced(alone.now, other, {});
  CHECK(find<LastToLeave>(alone.scan()) != nullptr);
}

TEST_CASE("while a dead node cannot be fenced a member leaves by freeing its own slot") {
  Alone alone(0);
  const Member other = joined_with(alone);
  for (int scans = 0; scans < 40; ++scans)
    alone.scan();
  CHECK(alone.core.misses_member());
  CHECK(alone.core.leave_without_view().empty());  // it has to have unmounted
  alone.core.leave();
  alone.scan();
  const Actions actions = alone.core.leave_without_view();
  REQUIRE(find<FreeSlot>(actions) != nullptr);
  CHECK(find<FreeSlot>(actions)->member == alone.self);
  REQUIRE(find<MembershipEnded>(actions) != nullptr);
  CHECK(find<MembershipEnded>(actions)->why == MembershipEnded::Why::left);
  // The dead one's slot stays as it is.
  CHECK(alone.slots[1].member() == other);
}

TEST_CASE("a member that has freed its slot is not fenced, also when another node takes the slot") {
  for (const bool taken : {false, true}) {
    Alone alone(0);
    const Member other = joined_with(alone);
    alone.connect(other);
    alone.core.received(alone.now, other, {.type = MembershipMessage::Type::leave});
    alone.slots[1].state = SlotState::free;
    const RecordView* record = nullptr;
    Actions actions;
    for (int scans = 0; scans < 40 && record == nullptr; ++scans) {
      if (taken) alone.beat(Incarnation(700), SlotState::joining);
      actions = alone.scan();
      REQUIRE(find<FenceNode>(actions) == nullptr);
      record = find<RecordView>(actions);
    }
    REQUIRE(record != nullptr);
    CHECK(record->record.view.members == std::vector{alone.self});
    CHECK(record->record.expected_nodes == 1);
    const Actions done = alone.core.recorded(alone.now, record->record);
    REQUIRE(find<NodeRecovered>(done) != nullptr);
    CHECK(find<NodeRecovered>(done)->member == other);
    CHECK(find<RecoverNode>(alone.scan()) == nullptr);
  }
}

TEST_CASE("a node that was too late to be first is not let in by its own record") {
  Alone alone(1);
  alone.claim();
  const Actions elected = alone.scan();
  const auto* record = find<RecordView>(elected);
  REQUIRE(record != nullptr);
  // It comes to the disk long after another may have looked whether its own stayed.
  alone.record = record->record;
  ++alone.record.generation;
  alone.now += 2s;
  const Actions late = alone.core.recorded(alone.now, alone.record);
  REQUIRE(find<FreeSlot>(late) != nullptr);
  CHECK(find<FreeSlot>(late)->member == alone.self);
  const Member before = alone.self;
  // It comes back as another.
  const Actions next = alone.scan();
  CHECK(find<ViewInstalled>(next) == nullptr);
  REQUIRE(find<ClaimSlot>(next) != nullptr);
  CHECK(find<ClaimSlot>(next)->slot.incarnation > before.incarnation);
}

TEST_CASE("the first node waits for its election only where another may have missed its claim") {
  const bool other_was_there = GENERATE(false, true);
  Alone alone(0);
  if (other_was_there) alone.beat(Incarnation(500), SlotState::joining);
  alone.claim();
  alone.beat(Incarnation(500), SlotState::joining);
  const Actions elected = alone.scan();
  REQUIRE(find<RecordView>(elected) != nullptr);
  alone.record = find<RecordView>(elected)->record;
  ++alone.record.generation;
  alone.core.recorded(alone.now, alone.record);
  alone.scan();
  CHECK((alone.core.phase() == MembershipCore::Phase::member) == !other_was_there);
}

TEST_CASE("a joiner goes by the recorded view although it has read a newer one") {
  // A write that was under way for long landed over the last view. Its writer had died, and with it all members.
  Alone alone(1);
  alone.record.generation = 30;
  alone.view(20, {{NodeId(0), Incarnation(300)}});
  alone.claim();
  const Member first{NodeId(0), Incarnation(500)};
  alone.record.generation = 5;
  alone.view(4, {first});
  bool asks = false;
  for (int scans = 0; scans < 40 && !asks; ++scans) {
    alone.slots[0].state = SlotState::member;
    alone.slots[0].incarnation = first.incarnation;
    ++alone.slots[0].heartbeat;
    alone.connect(first);
    const Actions actions = alone.scan();
    REQUIRE(find<RecordView>(actions) == nullptr);
    asks = std::ranges::any_of(actions, [&](const Action& action) {
      const auto* message = std::get_if<SendMessage>(&action);
      return message != nullptr && message->to == first && message->message.type == MembershipMessage::Type::join;
    });
  }
  CHECK(asks);
}

TEST_CASE("a view that was read and is not on the disk any more is written again") {
  Alone alone(0);
  const Member other = joined_with(alone);
  // Its writer died while it wrote.
  alone.view(4, {other});
  const RecordView* record = nullptr;
  Actions actions;
  for (int scans = 0; scans < 5 && record == nullptr; ++scans) {
    alone.beat(other.incarnation, SlotState::member);
    actions = alone.scan();
    record = find<RecordView>(actions);
  }
  REQUIRE(record != nullptr);
  CHECK(record->record.view.number == ViewNumber(5));
  CHECK(record->record.view.members == std::vector{alone.self, other});
}

TEST_CASE("no node founds a cluster while the member of a view lives whose record was lost") {
  Alone alone(0);
  alone.claim();
  const Incarnation other(500);
  for (int scans = 0; scans < 60; ++scans) {
    alone.beat(other, SlotState::member);
    REQUIRE(find<RecordView>(alone.scan()) == nullptr);
  }
  // It dies.
  bool founded = false;
  for (int scans = 0; scans < 60 && !founded; ++scans) {
    const Actions actions = alone.scan();
    founded = find<RecordView>(actions) != nullptr;
    if (const auto* fence = find<FenceNode>(actions)) alone.core.fenced(alone.now, fence->victim, {});
  }
  CHECK(founded);
}

TEST_CASE("a node that took a dead member's slot does not make it recovered") {
  Alone alone(0);
  const Member other = joined_with(alone);
  // The joiner found all slots silent, and fenced the member; its journal is not replayed yet.
  replays_before_it_gives_on(alone, other, [&] { alone.beat(Incarnation(900), SlotState::joining); });
}

TEST_CASE("a member whose slot does not say yet that it is one is replayed before its locks are given on") {
  Alone alone(0);
  const Member other{NodeId(1), Incarnation(500)};
  alone.claim();
  alone.beat(other.incarnation, SlotState::joining);
  alone.view(5, {alone.self, other});
  REQUIRE(find<ViewInstalled>(alone.scan()) != nullptr);
  alone.beat(other.incarnation, SlotState::joining);
  alone.scan();
  replays_before_it_gives_on(alone, other, [] {});
}

TEST_CASE("a slot that was freed for an earlier life does not make a member recovered") {
  Alone alone(0);
  const Member other = joined_with(alone);
  // Its node died before it could write over that.
  replays_before_it_gives_on(alone, other,
                             [&] { alone.slots[1] = {.id = NodeId(1), .incarnation = Incarnation(400)}; });
}

TEST_CASE("a fenced life that writes again is fenced again before it is replayed") {
  Alone alone(0);
  const Member other = joined_with(alone);
  const auto scan_and_fence = [&] {
    const Actions actions = alone.scan();
    REQUIRE(find<RecoverNode>(actions) == nullptr);
    const auto* fence = find<FenceNode>(actions);
    if (fence == nullptr) return false;
    CHECK(fence->victim == other);
    alone.core.fenced(alone.now, other, {});
    return true;
  };
  bool fenced = false;
  for (int scans = 0; scans < 40 && !fenced; ++scans)
    fenced = scan_and_fence();
  REQUIRE(fenced);
  // A registration that was long under way lets heartbeats through.
  fenced = false;
  for (int beats = 0; beats < 2; ++beats) {
    alone.beat(other.incarnation, SlotState::member);
    fenced = scan_and_fence() || fenced;
  }
  for (int scans = 0; scans < 40 && !fenced; ++scans)
    fenced = scan_and_fence();
  REQUIRE(fenced);
  alone.view(6, {alone.self});
  bool recovers = false;
  for (int scans = 0; scans < 40 && !recovers; ++scans)
    recovers = find<RecoverNode>(alone.scan()) != nullptr;
  CHECK(recovers);
}

TEST_CASE("a node that was said to write nothing more, and beats again, has to be fenced once more") {
  Alone alone(0);
  const Member other = joined_with(alone);
  const auto fences = [&] {
    const Actions actions = alone.scan();
    const auto* fence = find<FenceNode>(actions);
    return fence != nullptr && fence->victim == other;
  };
  int scans = 0;
  while (!fences())
    REQUIRE(++scans < 40);
  alone.core.fenced(alone.now, other, {});
  // The first heartbeat may have been on its way.
  alone.beat(other.incarnation, SlotState::member);
  CHECK_FALSE(fences());
  CHECK_FALSE(fences());
  CHECK_FALSE(alone.core.wants_fenced(other));
  // Its host was not off, and hung only. The two do not hear each other, so one of them has to go all the same.
  alone.beat(other.incarnation, SlotState::member);
  bool again = false;
  for (int more = 0; more < 40 && !again; ++more)
    again = fences();
  CHECK(again);
  CHECK(alone.core.wants_fenced(other));
}

TEST_CASE("a late answer about one view does not count for the next one") {
  Alone alone(0);
  const Member other = connected_with(alone);
  const auto goes_on = [&] { return beat_and_scan(alone, other); };
  // A connection that broke needs a new view, which the other member promises to be in.
  const auto record_next = [&] {
    alone.core.disconnected(other);
    alone.connect(other);
    goes_on();
    const std::uint64_t number = alone.core.view().number.value + 1;
    alone.core.received(alone.now, other, {.type = MembershipMessage::Type::prepared, .number = number});
    const Actions actions = goes_on();
    REQUIRE(find<RecordView>(actions) != nullptr);
    return find<RecordView>(actions)->record;
  };
  // This node finds the record on the disk before it is told that it was written.
  const ViewRecord first = record_next();
  alone.view(first.view.number.value, first.view.members);
  REQUIRE(find<ViewInstalled>(goes_on()) != nullptr);
  const ViewRecord second = record_next();
  REQUIRE(second.view.number > first.view.number);
  CHECK(find<ViewInstalled>(alone.core.recorded(alone.now, first)) == nullptr);
  CHECK(alone.core.view().number == first.view.number);
  CHECK(find<ViewInstalled>(alone.core.recorded(alone.now, second)) != nullptr);
  CHECK(alone.core.view().number == second.view.number);
}

TEST_CASE("an expelled member is fenced although its heart beats, and not let in again") {
  Alone alone(0);
  const Member other = connected_with(alone);
  const auto goes_on = [&] { return beat_and_scan(alone, other); };
  for (int scans = 0; scans < 10; ++scans)
    REQUIRE(find<FenceNode>(goes_on()) == nullptr);
  alone.expelled = {"other"};
  // The member gets two scans in which to flush its changes.
  for (int scans = 0; scans < 2; ++scans)
    REQUIRE(find<FenceNode>(goes_on()) == nullptr);
  const Actions actions = goes_on();
  REQUIRE(find<FenceNode>(actions) != nullptr);
  CHECK(find<FenceNode>(actions)->victim == other);
  alone.core.fenced(alone.now, other, {});
  alone.core.disconnected(other);
  // It falls silent, is left out and recovered.
  const RecordView* left_out = nullptr;
  Actions late;
  for (int scans = 0; scans < 40 && left_out == nullptr; ++scans) {
    late = alone.scan();
    left_out = find<RecordView>(late);
  }
  REQUIRE(left_out != nullptr);
  CHECK(left_out->record.view.members == std::vector{alone.self});
  CHECK(left_out->record.expected_nodes == 1);
  alone.record = left_out->record;
  ++alone.record.generation;
  alone.core.recorded(alone.now, alone.record);
  for (int scans = 0; scans < 40 && find<RecoverNode>(late) == nullptr; ++scans)
    late = alone.scan();
  REQUIRE(find<RecoverNode>(late) != nullptr);
  alone.core.recovered(other);
  // Its next life asks.
  const Member next{other.node, other.incarnation + 1};
  alone.slots[1] = {.id = next.node, .protocol_version = kProtocolVersion, .name = "other"};
  alone.scan();
  alone.connect(next);
  const SendMessage* refusal = nullptr;
  for (int scans = 0; scans < 10 && refusal == nullptr; ++scans) {
    alone.beat(next.incarnation, SlotState::joining);
    alone.core.received(alone.now, next, {.type = MembershipMessage::Type::join, .number = kProtocolVersion});
    late = alone.scan();
    for (const Action& action : late) {
      const auto* message = std::get_if<SendMessage>(&action);
      if (message != nullptr && message->message.type == MembershipMessage::Type::refuse) refusal = message;
    }
  }
  REQUIRE(refusal != nullptr);
  CHECK(refusal->message.text.contains("expelled"));
}

TEST_CASE("a node that finds itself expelled is no member any more") {
  Alone alone(0);
  const Member other = joined_with(alone);
  alone.beat(other.incarnation, SlotState::member);
  alone.expelled = {"self"};
  const Actions actions = alone.scan();
  REQUIRE(find<MembershipEnded>(actions) != nullptr);
  CHECK(find<MembershipEnded>(actions)->why == MembershipEnded::Why::lost);
  CHECK(find<FreeSlot>(actions) == nullptr);
  Alone joining(0);
  joining.claim();
  joining.expelled = {"self"};
  const Actions refused = joining.scan();
  REQUIRE(find<MembershipEnded>(refused) != nullptr);
  CHECK(find<MembershipEnded>(refused)->why == MembershipEnded::Why::refused);
  CHECK(find<FreeSlot>(refused) != nullptr);
}

TEST_CASE("a node that cannot write its own heartbeat takes no other for dead") {
  // The disk takes no writes from any node, and the first that get through are not those of the other node.
  Alone alone(0);
  const Member other = connected_with(alone);
  const auto fences = [&alone] { return find<FenceNode>(alone.scan()) != nullptr; };
  alone.beat(other.incarnation, SlotState::member);
  REQUIRE_FALSE(fences());
  alone.writes_pass = false;
  for (int scans = 0; scans < 40; ++scans)
    REQUIRE_FALSE(fences());
  alone.writes_pass = true;
  // The other node is connected, so it gets a minute for its path in addition to the timeout.
  for (int scans = 0; scans < 129; ++scans)
    REQUIRE_FALSE(fences());
  // The disk is well again, and the other one still silent.
  bool fenced = false;
  for (int scans = 0; scans < 9 && !fenced; ++scans)
    fenced = fences();
  CHECK(fenced);
}

TEST_CASE("a node that has a slot on a copy of the disk is told so") {
  Alone alone(0);
  alone.claim();
  alone.view(5, {alone.self});
  REQUIRE(find<ViewInstalled>(alone.scan()) != nullptr);
  const Member joiner{NodeId(1), Incarnation(700)};
  alone.connect(joiner);
  std::string refusal;
  for (int scans = 0; scans < 10 && refusal.empty(); ++scans) {
    alone.core.received(alone.now, joiner, {.type = MembershipMessage::Type::join, .number = kProtocolVersion});
    for (const Action& action : alone.scan()) {
      const auto* message = std::get_if<SendMessage>(&action);
      if (message != nullptr && message->message.type == MembershipMessage::Type::refuse)
        refusal = message->message.text;
    }
  }
  CHECK(refusal.contains(
      "its slot does not show on the cluster's disk: this volume is a copy of the cluster's; give the copy"));
}
