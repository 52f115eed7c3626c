/// Membership of one node in the cluster, as a state machine without I/O: what happened goes in, what to do comes out.
/// Membership (membership.h) carries the actions out; docs/DESIGN.md, section "Membership", tells why it is so.
///
/// On its way in a node goes through the phases of JoinProtocol. Then it is a member, until it has ended: refused, lost
/// or left. A node that comes back is another object. Its parts are in cluster/membership/. A member's death goes
/// through them so:
///
///     KnownIncarnations   it is silent, or its host refuses connections: it is dead
///     Arbiter      the others go on without it, and one of them leads
///     Leader       has it fenced, waits until it is gone, and makes a view without it
///     Recoveries   has its journal replayed and its slot freed, and tells all when that is done
///
/// Only a member whose lease has not run out may serve, see may_serve(). A view without a failed node is installed only
/// after that node was fenced, and then was silent for the failure timeout, which is longer than its lease, or has
/// ended, as its host says (KnownIncarnations::process_ended()). So no two views can serve at the same time.
#pragma once

#include <optional>

#include "cluster/membership/join_protocol.h"
#include "cluster/membership/leader.h"

namespace corral::cluster {

class MembershipCore {
 public:
  using Phase = MembershipPhase;

  MembershipCore(Header header, NodeOptions options, Random random);

  // What happened. Each returns what to do, in this order.

  Actions scanned(const Scan& scan);
  /// The claim was written (or why not).
  Actions claimed(Time now, const Result<>& result);
  /// A heartbeat was written (or why not).
  Actions heartbeat_written(Time began, Time ended, const Result<>& result);
  Actions fenced(Time now, Member victim, const Result<>& result);
  Actions recorded(Time now, const Result<ViewRecord>& result);
  Actions connected(Member peer);
  Actions disconnected(Member peer);
  /// See LinkUser::refused().
  Actions refused(Member peer);
  Actions received(Time now, Member from, const MembershipMessage& message);
  /// The layer above has replayed the journal.
  Actions recovered(Member member);
  /// The answer to LastToLeave.
  Actions volume_settled();
  /// The layer above uses its journal no more, which is clean: leave the cluster.
  Actions leave();
  /// The area cannot be used by this program: a node that is no member yet does not come in.
  Actions refuse(Error reason);
  /// While a member is neither heard nor gone no view can be made without this node. Then it leaves on its own: frees
  /// its slot, by which the others know. Does nothing while work of its own as the leader is under way.
  Actions leave_alone();
  /// True while a member is not heard that has not left: what it is asked may stay unanswered until it is recovered.
  bool misses_member() const;
  /// What is to be told of recoveries beside recovered().
  Recoveries& recoveries() { return recoveries_; }
  const Recoveries& recoveries() const { return recoveries_; }

  /// What the next heartbeat says of this node.
  void set_health(std::uint8_t health) { node_.options.health = health; }

  /// From the begin of one reading of the area to the next.
  Duration scan_interval() const;
  /// True while this node has a slot, and so a heartbeat.
  bool has_heartbeat() const;
  /// What the next heartbeat writes; none where nothing is to be written.
  std::optional<Slot> next_heartbeat();

  Phase phase() const;
  Member self() const { return node_.self; }
  const View& view() const { return node_.view; }
  const Timing& timing() const { return node_.timing; }
  const SlotMonitor& monitor() const { return node_.incarnations.monitor(); }
  const ThisNode& node() const { return node_; }
  bool is_leader() const { return node_.is_member() && arbiter_.leads(); }
  /// True while members do not hear each other, as their slots say: some may be taken out for it.
  bool sees_split() const { return arbiter_.sees_split(); }
  /// True while members do not hear each other and, if it stays so, this one will be taken out: soon enough before that
  /// to stop what the fence would cut off.
  bool may_be_taken_out() const { return arbiter_.is_endangered(); }
  /// True for a life that this node has to keep from writing, as far as it knows by now.
  bool wants_fenced(Member member) const { return node_.incarnations.is_to_be_fenced(member); }
  /// True while this node may answer from what it holds. Ask anew after every wait.
  bool may_serve(Time now) const;
  /// True if, with the heartbeat that was begun at `began` and written by now, the others can take this node for alive,
  /// and it holds its lease.
  bool is_well(Time began, Time now) const;
  /// Begin of the last heartbeat that was written.
  std::optional<Time> last_heartbeat() const { return node_.lease.last_heartbeat(); }
  Votes votes() const { return expected_.votes(); }

 private:
  void continue_as_member(const Scan& scan);
  void check_record(const Scan& scan);
  void notify_members();
  void install(Time now, View view, bool first);

  ThisNode node_;
  ExpectedNodes expected_;
  Recoveries recoveries_;
  Joiners joiners_;
  Arbiter arbiter_;
  Leader leader_;
  std::optional<JoinProtocol> join_protocol_;  ///< until this node is in a view
};

}  // namespace corral::cluster
