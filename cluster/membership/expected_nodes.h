/// The nodes of which more than half must go on where the cluster is set so: the members, and those that were lost. A
/// lost node stays expected until it comes back, leaves in order or is expelled. It is known by its name, and so has
/// one vote however many lives it had.
#pragma once

#include <vector>

#include "cluster/membership/arbitration.h"
#include "cluster/membership/this_node.h"

namespace corral::cluster {

class ExpectedNodes {
 public:
  explicit ExpectedNodes(const ThisNode& node) : node_(node) {}

  /// Goes by what that record says.
  void take(const ViewRecord& record);

  /// How many there are, without members that have left and nodes that were expelled since the view was recorded.
  std::size_t count() const;
  /// True for a node that was lost before this view.
  bool is_absent(NameDigest name) const;
  /// The record of the next view, with the nodes that are expected beside its members.
  ViewRecord with_absent(ViewRecord record) const;
  Votes votes() const;

 private:
  const ThisNode& node_;
  std::uint32_t count_ = 0;         ///< as recorded with the view
  std::vector<NameDigest> absent_;  ///< the same
};

}  // namespace corral::cluster
