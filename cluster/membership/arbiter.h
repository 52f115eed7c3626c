/// Which members of the view go on. Each decides it for itself after every reading, from what the slots say that the
/// others hear; all that see the same slots decide the same (cluster/membership/arbitration.h). The first of those that
/// go on leads them, and has the others fenced.
#pragma once

#include <optional>
#include <vector>

#include "cluster/membership/arbitration.h"
#include "cluster/membership/expected_nodes.h"
#include "cluster/membership/joiners.h"
#include "cluster/membership/this_node.h"

namespace corral::cluster {

class Arbiter {
 public:
  Arbiter(ThisNode& node, const ExpectedNodes& expected, const Joiners& joiners)
      : node_(node), expected_(expected), joiners_(joiners) {}

  void judge(const Scan& scan);
  void view_installed();

  /// The members that go on, in order, with or without this node. Those that want to leave are among them.
  const std::vector<Member>& survivors() const { return survivors_; }
  bool goes_on(Member member) const;
  bool leads() const { return leads_; }
  /// Others may go on, this node must not: they do not hear it, or too few are left.
  bool is_outvoted() const { return outvoted_; }
  /// True while members do not hear each other, as their slots say: some may be taken out for it.
  bool sees_split() const { return split_since_.has_value(); }
  /// True while members do not hear each other and, if it stays so, this one will be taken out: soon enough before that
  /// to stop what the fence would cut off.
  bool is_endangered() const { return endangered_; }

 private:
  std::vector<NodeId> remaining(Time now);
  std::vector<Voter> living_voters() const;
  bool any_late() const;
  bool too_few() const;
  std::size_t returned_nodes() const;

  ThisNode& node_;
  const ExpectedNodes& expected_;
  const Joiners& joiners_;
  std::optional<Time> split_since_;
  std::vector<Member> survivors_;
  bool leads_ = false;
  bool outvoted_ = false;
  bool endangered_ = false;
};

}  // namespace corral::cluster
