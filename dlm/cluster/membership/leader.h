/// The leader role: it admits nodes, removes those that have left or failed, and starts the replay of failed nodes'
/// journals. Every member has a Leader object, which is mostly idle until that member leads.
///
/// A view change has two phases. The new view's members promise its number to the leader (prepare, prepared). The
/// leader then records the view on the disk and announces it (commit), and a member that misses the message finds the
/// record. A change starts only when every excluded node is gone or has left, so two views never serve at once.
#pragma once

#include <optional>
#include <set>
#include <vector>

#include "dlm/cluster/membership/arbiter.h"
#include "dlm/cluster/membership/expected_nodes.h"
#include "dlm/cluster/membership/joiners.h"
#include "dlm/cluster/membership/recoveries.h"
#include "dlm/cluster/membership/this_node.h"

namespace corral::cluster {

class Leader {
 public:
  Leader(ThisNode& node, const ExpectedNodes& expected, const Arbiter& arbiter, Joiners& joiners,
         Recoveries& recoveries)
      : node_(node), expected_(expected), arbiter_(arbiter), joiners_(joiners), recoveries_(recoveries) {}

  /// Called after the arbiter has evaluated a scan.
  void scanned(const Scan& scan);
  /// A member has promised to join the view with that number.
  void prepared(Member from, ViewNumber number);
  void disconnected(Member peer);
  /// Abandons the pending change in favour of another view.
  void drop_change() { change_.reset(); }
  /// Takes the result of a view write. Returns the current view if it is new and includes this node.
  [[nodiscard]] std::optional<View> recorded(const Result<ViewRecord>& result);
  /// The reply to LastToLeave.
  void volume_settled() { settling_ = Settling::done; }

  /// True while a view is being written, or LastToLeave is outstanding.
  bool is_busy() const;

 private:
  /// A pending view change.
  struct Change {
    ViewNumber number;
    std::vector<Member> members;
    std::set<Member> unanswered;
    Time asked_since;
    bool recording = false;
  };
  enum class Settling { not_yet, under_way, done };

  void lead(const Scan& scan);
  std::vector<Member> wanted_members() const;
  bool all_gone_but(const std::vector<Member>& staying) const;
  void drive_change(const std::vector<Member>& wanted);
  bool can_change_to(const std::vector<Member>& wanted) const;
  void begin_change(const std::vector<Member>& wanted);
  bool is_unrecorded(const Scan& scan) const;
  bool only_joiners_precede() const;
  void record_again();

  ThisNode& node_;
  const ExpectedNodes& expected_;
  const Arbiter& arbiter_;
  Joiners& joiners_;
  Recoveries& recoveries_;
  std::optional<Change> change_;
  bool recording_again_ = false;
  Settling settling_ = Settling::not_yet;  ///< LastToLeave is outstanding
};

}  // namespace corral::cluster
