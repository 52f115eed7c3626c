/// Tracks incarnations that ended without leaving cleanly. Their locks stay blocked until their journals are replayed:
///
///     unrecovered   removed from the view. Every member waits for its recovery
///     replaying     fenced, and its lease has expired. The leader has handed its journal to the layer above
///     freeing       replayed. Its slot is being freed, which shows the other nodes that it is recovered
///
/// The leader also announces each recovery in a message. A member reads the slots only once per scan interval, and
/// would miss the free slot if the fenced node rejoined and claimed it between two scans.
///
/// The leader that starts a recovery also finishes it, unless the leader dies, or unmounts after a failed replay.
#pragma once

#include <set>
#include <vector>

#include "dlm/cluster/membership/this_node.h"

namespace corral::cluster {

class Recoveries {
 public:
  explicit Recoveries(ThisNode& node) : node_(node) {}

  /// The incarnations that the next view drops. For this node's first view, these are all that the slots show as
  /// possible former members.
  std::vector<Member> gone_by(const View& next) const;
  /// Called just before the event is emitted.
  void view_installed(const ViewInstalled& event);
  /// Called after the event. Members that left cleanly need no recovery.
  void excuse_left(const std::vector<Member>& gone);
  /// Emits NodeRecovered for the incarnations that the last scan shows as recovered.
  void notice_done();
  /// The leader has announced that these are recovered.
  void recovered_by_leader(const std::vector<Member>& members);

  /// Called on the leader. Fences each dead incarnation outside the view, and then requests its replay.
  void drive();
  /// The layer above has replayed the journal.
  void replayed(Member member);
  /// Takes the result of FreeSlot.
  void slot_freed(Member member, const Result<>& result);
  /// After a first view: the layer above has replayed every dirty journal.
  void journals_replayed() { replaying_all_ = false; }
  /// The layer above has abandoned the replay because this node is leaving. Another node must do it.
  void give_up(Member member);

  /// True while the layer above replays a dead node's journal.
  bool is_replaying() const { return !replaying_.empty(); }
  /// True if no recovery is pending.
  bool all_done() const { return !replaying_all_ && replaying_.empty() && unrecovered_.empty(); }
  const std::set<Member>& unrecovered() const { return unrecovered_; }

 private:
  void recover_when_gone(Member member, bool dead);
  void report_recovered(Member member);
  void announce_recovered(Member member);
  bool is_recovered(Member gone) const;

  ThisNode& node_;
  std::set<Member> unrecovered_;
  std::set<Member> replaying_;
  std::set<Member> freeing_;
  bool replaying_all_ = false;  ///< in a first view, until every dirty journal was replayed
  bool gave_up_ = false;
};

}  // namespace corral::cluster
