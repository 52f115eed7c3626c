/// What a node knows of the lives on the volume, and what follows from it. Pure.
///
/// Their slots tell most of it (SlotMonitor), then the connections to them (HeardPeers) and the hosts at the other end,
/// and members say when they want to leave. A life is
///
///     dead      silent for the failure timeout, or its process has ended, as its host says: it is to be fenced
///     gone      fenced, and its lease has run out: it writes and serves nothing more, and its journal may be replayed
///     back      dead, and its node has a later life
///     leaving   a member that has unmounted, and waits for a view without it
///     left      has freed its slot by itself, and left nothing to replay
#pragma once

#include <bitset>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "cluster/area/slot_monitor.h"
#include "cluster/membership/actions.h"
#include "cluster/net/heard_peers.h"

namespace corral::cluster {

class KnownLives {
 public:
  explicit KnownLives(const Timing& timing) : timing_(timing), monitor_(timing), peers_(timing) {}

  // What happened.

  void scanned(const Scan& scan);
  /// Drops what the reading shows to hold no more: what was to be fenced, and which lives had ended or were fenced.
  void forget_outdated(const Scan& scan);
  /// No silence from before `now` counts.
  void judge_anew(Time now) { monitor_.judge_anew(now); }
  void connected(Member peer);
  /// The proof of the connection has arrived (HeardPeers).
  void proven(Member peer) { peers_.proven(peer); }
  void disconnected(Member peer) { peers_.disconnected(peer); }
  void forget_connections() { peers_.forget_connections(); }
  /// Its host says that no process listens any more. False where that is known, or there is a connection all the same.
  bool refused(Member peer);
  void begins_to_leave(Member member) { leavers_.insert(member); }
  /// Whether a leaver has freed its slot is yet to be seen, and by then the slot may be its next life's. So it is
  /// remembered as long as it is in the view or not known to be recovered.
  void forget_leavers(const View& view, const std::set<Member>& unrecovered);
  /// The victim is to be fenced. True if the fencer does not know yet.
  bool begin_fencing(Member victim);
  /// The fencer has done it, or could not.
  void end_fencing(Time now, Member victim, bool fenced);

  // What follows.

  const SlotMonitor& monitor() const { return monitor_; }
  const HeardPeers& peers() const { return peers_; }
  const Slot* slot(NodeId node) const { return monitor_.slot(node); }
  std::vector<const Slot*> occupied() const { return monitor_.occupied(); }
  Life life(NodeId node) const { return monitor_.life(node); }
  bool holds(Member member) const { return monitor_.holds(member); }
  bool hears(Member peer) const { return peers_.hears(peer); }
  /// The slots of all that this node hears.
  std::bitset<kSlots> heard() const;
  /// Its host has refused a connection since the last one broke.
  bool is_refused(Member member) const { return refused_.contains(member); }
  /// True when the node's process has ended: its host refuses connections, and a living one, which something on the way
  /// may keep from being reached, would have written another heartbeat. Of a node whose host can write without it that
  /// would say too little.
  bool process_ended(Member member) const;
  bool is_dead(Member member) const;
  /// True when the node can write nothing more and, as it has ended or its lease has run out, serves nothing more.
  bool is_gone(Member member) const;
  /// True when its node has another slot by now: its next life does not begin before the last has ended.
  bool is_back(Member member) const;
  bool is_leaving(Member member) const { return leavers_.contains(member); }
  /// True for a member that has freed its slot by itself: it had unmounted before, but no view could be made without
  /// it. By now the slot may be another node's.
  bool has_left(Member member) const;
  /// True for a life that this node has to keep from writing, as far as it knows by now.
  bool is_to_be_fenced(Member member) const;
  /// True if the slot's node seems to be on its way into the cluster. A member's slot says so only from its first
  /// heartbeat as such on, so one that is not seen to live may have been a member.
  bool joins(NodeId node) const;
  /// True for a life whose slot says that it is on its way in, and that is not dead.
  bool may_join(Member member) const;
  bool is_expelled(Member member) const;
  /// Names of nodes that are to be neither members nor let in.
  const std::set<std::string>& expelled() const { return expelled_; }
  /// A program that has the volume for itself, and lives.
  const Slot* sole_user() const;

 private:
  /// A life that can write no more. If its heartbeat goes on all the same, it has to be fenced again.
  struct Fenced {
    Time since;
    std::optional<std::uint64_t> heartbeat{};  ///< that stood in its slot afterwards
  };
  void notice_writing_again(const Scan& scan);

  Timing timing_;
  SlotMonitor monitor_;
  HeardPeers peers_;
  std::set<std::string> expelled_;
  std::set<Member> refused_;         ///< lives that have ended, as their hosts say
  std::set<Member> leavers_;         ///< this node's own life, too
  std::set<Member> being_fenced_;    ///< the fencer has not answered yet
  std::set<Member> to_be_fenced_;    ///< by what the last reading showed
  std::map<Member, Fenced> fenced_;  ///< verified
};

}  // namespace corral::cluster
