/// What all parts of a node's membership go by: what this node is, the view that it is in, what it knows of the others,
/// and what it wants done next. The rules are with the parts.
#pragma once

#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/random.h"
#include "cluster/membership/known_lives.h"
#include "cluster/membership/lease.h"

namespace corral::cluster {

/// What a node brings along.
struct NodeOptions {
  std::string name;  ///< unique in the cluster; is_valid_node_name()
  std::vector<Address> addresses{};
  std::uint16_t port = 0;
  std::uint8_t health = 100;   ///< 0 to 100
  std::uint32_t journals = 1;  ///< of the volume: slots 0 to journals - 1 can be claimed
  Incarnation incarnation{};   ///< at least this one; see new_incarnation()
  ProtocolVersions protocols{};
  std::uint64_t device = 0;  ///< Slot::device
  bool outlasted = false;    ///< Slot::outlasted
  SlotMapping mapping{};
};

/// An incarnation that is higher than all earlier ones as long as the wall clock does not go back, and that most likely
/// no other node has.
Incarnation new_incarnation(WallTime now, Random& random);

/// Why a node that an operator has expelled is no member and is not let in.
Error expelled(const std::string& name);

/// Why no node comes in while a program of that host has the volume for itself.
Error used_alone(const std::string& name);

struct ThisNode {
  ThisNode(Header header_in_force, NodeOptions chosen);
  ThisNode(const ThisNode&) = delete;  // the parts refer to it
  ThisNode& operator=(const ThisNode&) = delete;

  void act(Action action) { actions.push_back(std::move(action)); }
  Actions take_actions() { return std::exchange(actions, {}); }
  /// Where there is no connection the message is lost: what matters is said again after each reading.
  void send(Member to, MembershipMessage message);
  /// Has the victim fenced, unless it is.
  void fence(Member victim);
  /// Ends this life. The first reason counts.
  void end(MembershipEnded::Why why, Error reason);
  /// The same, and another node may have the slot at once.
  void free_slot_and_end(MembershipEnded::Why why, Error reason);
  /// Ends this life if the error of a command says that it was fenced.
  void end_if_fenced(const Error& error);

  /// The record that the reading found.
  void take_record(const Scan& scan);
  /// A disk that takes no writes from any node silences all of them. So the others' silence says nothing as long as
  /// this node's own heartbeat is so late, nor when it gets through again.
  void excuse_silence(Time looked, Time now);
  /// Promises a leader to be in its view and in none with a lower number. False if this node must not, or has promised
  /// another one already.
  bool promise(Member leader, const View& proposed);
  /// True if the leader may install that view here.
  bool has_promised(Member leader, ViewNumber number) const {
    return leader == promised_to && number == promised.number && number > view.number;
  }

  bool is_member() const { return view.number && !ended; }
  /// True for a member that has unmounted.
  bool is_leaving() const { return lives.is_leaving(self); }
  /// What the next heartbeat, or the claim, writes.
  Slot next_slot(SlotState state);
  /// Of the protocol, what this node speaks with the one that has the slot; none where they have none in common.
  std::optional<std::uint32_t> version_with(NodeId node) const;
  /// As no_common_version() names this node.
  Speaker speaker() const { return {options.name, options.protocols}; }
  /// By what views remember the member's node; none where another one has its slot by now.
  std::optional<NameDigest> name_of(Member member) const;
  /// Of a view that this node makes.
  ViewNumber next_number() const;
  /// A view that this node makes, without absent nodes.
  ViewRecord record_of(ViewNumber number, std::vector<Member> members) const;

  Header header;
  NodeOptions options;
  Timing timing;
  KnownLives lives;
  Lease lease;
  Actions actions;
  bool ended = false;

  Member self{};  ///< the life in the slot that was claimed last
  std::uint64_t heartbeat = 0;
  FencedLife fenced_before = FencedLife::none;  ///< what the slot remembers of earlier lives in it
  std::optional<Member> displaced{};  ///< the dead life whose slot this one took over: its journal is this node's now

  View view{};          ///< installed
  Time installed{};     ///< when; readings begun earlier tell nothing about it
  bool broken = false;  ///< members have lost a connection since, or the record: it has to be made anew
  View promised{};
  Member promised_to{};
  ViewRecord record{};                       ///< as last read or written
  std::optional<Time> older_record_since{};  ///< an older one is read than was there before
};

}  // namespace corral::cluster
