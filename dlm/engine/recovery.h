/// Lock recovery after a view change. All locking stops, and these phases run:
///
///     hello         every member has dropped the dead nodes and all in-flight messages
///     registering   masters register their families in the new directory
///     finding       holders whose master died agree on a new one through the directory
///     reporting     owners report all their locks to the masters, which drop the unreported ones
///     running       unanswered operations are resent
///
/// Each phase ends with a barrier over all members. A further view change restarts the recovery. No state is lost:
/// owners keep their locks, and resources keep the marks that block them for dead nodes.
#pragma once

#include <cstddef>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "dlm/engine/inbox.h"
#include "dlm/engine/mastered_locks.h"
#include "dlm/engine/own_locks.h"
#include "dlm/engine/range_locks.h"

namespace corral::dlm {

class Recovery {
 public:
  Recovery(ThisNode& node, Resources& resources, Directory& directory, MasteredLocks& mastered, OwnLocks& own,
           RangeLocks& ranges, Inbox& inbox)
      : node_(node),
        resources_(resources),
        directory_(directory),
        mastered_(mastered),
        own_(own),
        ranges_(ranges),
        inbox_(inbox) {}

  void enter_view(const View& view);
  void connected(Member peer);
  /// The journal of a dead node was replayed.
  void recovered(Member member);
  /// Takes messages for a view that this node has not entered yet.
  void received_early(const FrameHeader& header, const std::vector<Message>& messages);

  void handle(Member from, const Hello& hello);
  void handle(Member from, const MasterIs& reply);
  void handle(Member from, const PhaseDone& done);

  /// Dump::state.
  std::string describe_state() const;

 private:
  /// Another member's progress in this view.
  struct Peer {
    bool hello = false;
    bool registered = false;
    bool reported = false;
  };

  void go_out();
  void stop_for(const View& view);
  void stop_family(Family& family);
  void step_on();
  bool all_peers(bool Peer::* flag) const;
  void enter(Step step);
  void start_registering();
  void start_finding();
  void start_reporting();
  void start_running();
  void notify_peers(Phase done);
  void unblock_recovered();
  std::string waiting_for(bool Peer::* flag, std::string_view what) const;

  ThisNode& node_;
  Resources& resources_;
  Directory& directory_;
  MasteredLocks& mastered_;
  OwnLocks& own_;
  RangeLocks& ranges_;
  Inbox& inbox_;
  std::map<NodeId, Peer> peers_;
  std::size_t finding_ = 0;  ///< families with a master lookup in flight
  /// The newest future view in which a peer has sent hello.
  std::map<Member, ViewNumber> early_hellos_;
};

}  // namespace corral::dlm
