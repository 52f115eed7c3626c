/// Reads the cluster area again and again, for a node that is in the cluster or on its way in: no more of it each time
/// than there is to see.
#pragma once

#include <cstdint>
#include <vector>

#include "cluster/area/area.h"
#include "cluster/membership/membership_core.h"

namespace corral::cluster {

class AreaScanner {
 public:
  /// All outlive it.
  AreaScanner(const MembershipCore& core, ClusterArea area, Executor& executor)
      : core_(core), area_(area), executor_(executor) {}

  /// EPROTONOSUPPORT: a node in the cluster is newer than this program can know, and this one is no member yet.
  Task<Result<Scan>> scan();

 private:
  Task<Result<std::vector<FoundSlot>>> read_slots(const View& recorded);

  const MembershipCore& core_;
  ClusterArea area_;
  Executor& executor_;
  std::uint32_t scans_ = 0;
};

}  // namespace corral::cluster
