/// The voters for majority quorum: the members, plus the nodes that have failed. A failed node stays a voter until it
/// rejoins, leaves cleanly or is expelled. Voters are identified by name, so a node has one vote however many
/// incarnations it has had.
#pragma once

#include <vector>

#include "dlm/cluster/membership/arbitration.h"
#include "dlm/cluster/membership/this_node.h"

namespace corral::cluster {

class ExpectedNodes {
 public:
  explicit ExpectedNodes(const ThisNode& node) : node_(node) {}

  /// Loads the voters from a view record.
  void take(const ViewRecord& record);

  /// The number of voters, without those that have left or been expelled since the view was recorded.
  std::size_t count() const;
  /// True for a node that failed before this view.
  bool is_absent(NameDigest name) const;
  /// Returns the record of the next view, with the absent voters added.
  ViewRecord with_absent(ViewRecord record) const;
  Votes votes() const;

 private:
  const ThisNode& node_;
  std::uint32_t count_ = 0;         ///< as recorded with the view
  std::vector<NameDigest> absent_;  ///< as recorded with the view
};

}  // namespace corral::cluster
