/// Lock recovery after a view change. All locking stops, and these phases run:
///
///     hello         every member has dropped the dead nodes and all in-flight messages
///     registering   masters register their families in the new directory
///     finding       holders whose master died agree on a new one through the directory
///     reporting     owners tell the masters what those may not know
///     running       unanswered operations are resent
///
/// Each phase ends with a barrier over all members. A further view change restarts the recovery. No state is lost:
/// owners keep their locks, and resources keep the marks that block them for dead nodes.
///
/// A node has *settled* a view when it has processed all reports of that view. If two nodes have last settled the same
/// view, a master's record of the other's locks can be wrong only where an operation is in flight. The two then *keep*
/// their locks: an owner reports only those operations, and the families whose master has died. Any other pair reports
/// all locks, and the master drops the rest. That covers a joiner, an upgraded node, and a recovery that
/// only one of the two has completed. Both nodes decide this from the same two HelloSince messages.
///
/// A node may have millions of locks, and its heartbeats must not wait for them. So a phase consists of *passes*, which
/// pause after Limits::recovery_slice steps. Anything may happen during a pause, because of these three facts:
///
/// - A pass treats each family or lock by itself. A restart finds some before that pass and some after it, and both are
///   states in which a view may change.
/// - Local users only add families at the end of the list, and operations that wait for the end of the recovery.
/// - No resource is erased until the node runs again.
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
  /// Follows a PausedAction.
  void start_slice();
  void connected(Member peer);
  /// The journal of a dead node was replayed.
  void recovered(Member member);
  /// Takes messages for a view that this node has not entered yet.
  void received_early(const FrameHeader& header, const std::vector<Message>& messages);

  void handle(Member from, const Hello& hello);
  void handle(Member from, const HelloSince& hello);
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
    ViewNumber settled{};  ///< from its HelloSince
  };

  /// In their order.
  enum class Pass : std::uint8_t {
    none,  ///< the recovery waits for a barrier, or is over
    drop_waiters,
    stop_families,
    drop_dead,
    clear_directory,
    clear_ranges,
    register_families,
    find_masters,
    report_locks,
    report_ranges,
    drop_unclaimed,
    adopt_families,
    settle_families,
    trim_unused,
  };

  void go_out();
  void stop_for(const View& view);
  void step_on();
  std::size_t advance();
  bool pass_barrier();
  bool all_peers(bool Peer::* flag) const;
  void enter(Step step);
  void begin(Pass pass);
  std::size_t continue_pass();
  std::size_t visit_next(std::size_t (Recovery::*visit)(Family&));
  void end_pass();
  bool unblock_next();

  // Each returns its number of steps.
  std::size_t stop_family(Family& family);
  std::size_t register_family(Family& family);
  std::size_t find_master(Family& family);
  std::size_t report_locks(Family& family);
  std::size_t adopt_family(Family& family);
  std::size_t settle_family(Family& family);

  void greet(Member peer);
  bool keeps_locks_with(Member peer) const;
  std::vector<Member> peers_where_kept(bool kept) const;
  void start_running();

  void notify_peers(Phase done);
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
  Pass pass_ = Pass::none;
  WorkList<Family, InOrder>::iterator next_;  ///< for the pass to visit
  std::size_t steps_left_ = 0;                ///< in this slice
  bool is_stepping_ = false;
  bool is_paused_ = false;  ///< a PausedAction awaits its start_slice()
  ViewNumber settled_{};
  ViewNumber announced_{};  ///< `settled_` when this view began
  struct EarlyHello {
    ViewNumber view;
    ViewNumber settled;
  };
  /// From the newest future view in which a peer has sent hello.
  std::map<Member, EarlyHello> early_hellos_;
};

}  // namespace corral::dlm
