/// The state that all membership components share: this node's identity, its view, its knowledge of the others, and its
/// pending actions. The components hold the logic.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/random.h"
#include "dlm/cluster/membership/known_incarnations.h"
#include "dlm/cluster/membership/lease.h"
#include "dlm/cluster/membership/link_evidence.h"
#include "dlm/cluster/membership/saved_membership.h"

namespace corral::cluster {

/// A node's own parameters.
struct NodeOptions {
  std::string name;  ///< unique in the cluster; is_valid_node_name()
  std::vector<Address> addresses{};
  std::uint16_t port = 0;
  std::uint8_t health = 100;   ///< 0 to 100
  std::uint32_t journals = 1;  ///< slots 0 to journals - 1 can be claimed
  Incarnation incarnation{};   ///< a lower bound; see new_incarnation()
  ProtocolVersions protocols{};
  std::uint64_t device = 0;  ///< Slot::device
  bool outlasted = false;    ///< Slot::outlasted
  SlotMapping mapping{};
  std::optional<SavedMembership> resumes{};  ///< the incarnation that this process continues in place of joining
  SlotSettings settings{};                   ///< without the fields that membership fills in
};

/// Returns an incarnation number that is almost certainly unique, and higher than earlier ones unless the wall clock
/// goes back.
Incarnation new_incarnation(WallTime now, Random& random);

/// The error for a node that an operator has expelled.
Error expelled(const std::string& name);

/// The error for a node that cannot join because a tool on that host has exclusive access.
Error used_alone(const std::string& name);

struct ThisNode {
  ThisNode(Header header_in_force, NodeOptions chosen);
  ThisNode(const ThisNode&) = delete;  // the components refer to it
  ThisNode& operator=(const ThisNode&) = delete;

  void act(Action action) { actions.push_back(std::move(action)); }
  Actions take_actions() { return std::exchange(actions, {}); }
  /// Without a connection the message is dropped. Important messages are resent periodically.
  void send(Member to, MembershipMessage message);
  /// Fences the victim, unless it is fenced already.
  void fence(Member victim);
  /// Ends this incarnation. Only the first reason is kept.
  void end(MembershipEnded::Why why, Error reason);
  /// Also frees the slot for immediate reuse.
  void free_slot_and_end(MembershipEnded::Why why, Error reason);
  /// Ends this incarnation if a command's error shows that it was fenced.
  void end_if_fenced(const Error& error);

  /// Follows the settings that can change online, and the timeouts that the slots publish.
  void take_settings(const Scan& scan);
  /// Takes the view record that a scan found.
  void take_record(const Scan& scan);
  /// A disk that rejects all writes silences every node. The others' silence is therefore ignored while this node's own
  /// heartbeat is that late, and the timers restart when it succeeds again.
  void excuse_silence(Time looked, Time now);
  /// Promises a leader to join its view and no lower-numbered one. Returns false if this node must not, or has already
  /// promised another.
  bool promise(Member leader, const View& proposed);
  /// True if the leader may install that view here.
  bool has_promised(Member leader, ViewNumber number) const {
    return leader == promised_to && number == promised.number && number > view.number;
  }

  bool is_member() const { return view.number && !ended; }
  /// True for a member that has unmounted.
  bool is_leaving() const { return incarnations.is_leaving(self); }
  /// The contents of the next heartbeat or claim.
  Slot next_slot(SlotState state);
  /// The protocol version to use with the slot's node. Empty if they have none in common.
  std::optional<std::uint32_t> version_with(NodeId node) const;
  /// This node, as an argument for no_common_version().
  Speaker speaker() const { return {options.name, options.protocols}; }
  /// The name hash under which views list the member's node. Empty if its slot has been reused.
  std::optional<NameDigest> name_of(Member member) const;
  /// The number for a view that this node proposes.
  ViewNumber next_number() const;
  /// The record of a view that this node proposes, without absent nodes.
  ViewRecord record_of(ViewNumber number, std::vector<Member> members) const;

  Header header;
  NodeOptions options;
  Timing timing;
  KnownIncarnations incarnations;
  Lease lease;
  LinkEvidence evidence{timing};
  Actions actions;
  bool ended = false;
  /// As last seen. A member's outlasts its slot, because another node may overwrite that while the member lives.
  std::map<Member, Duration> published_timeouts{};

  Member self{};  ///< the incarnation in the last claimed slot
  std::uint64_t heartbeat = 0;
  FencedLife fenced_before = FencedLife::none;  ///< the slot's record of earlier fenced occupants
  std::optional<Member> displaced{};            ///< the dead incarnation whose slot and journal this one took over

  View view{};          ///< installed
  Time installed{};     ///< when; scans started earlier do not reflect it
  bool broken = false;  ///< a connection or the record was lost, so a new view is needed
  View promised{};
  Member promised_to{};
  ViewRecord record{};                         ///< as last read or written
  std::optional<Time> older_record_since{};    ///< since when scans return an older record
  std::optional<SlotMapping> final_mapping{};  ///< for the view without members, if this node is the last to leave
};

}  // namespace corral::cluster
