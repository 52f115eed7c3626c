/// Polls the cluster area for a member or a joining node, and reads only the slots that can be in use.
#pragma once

#include <cstdint>
#include <vector>

#include "dlm/cluster/area/area.h"
#include "dlm/cluster/area/area_healer.h"
#include "dlm/cluster/membership/membership_core.h"

namespace corral::cluster {

class AreaScanner {
 public:
  /// All arguments must outlive this object.
  AreaScanner(const MembershipCore& core, ClusterArea area, Executor& executor, AreaHealer& healer)
      : core_(core), area_(area), executor_(executor), healer_(healer) {}

  /// Fails with EPROTONOSUPPORT if this node is not a member yet and the cluster has a node that is too new for it.
  Task<Result<Scan>> scan();

 private:
  Task<Result<std::vector<FoundSlot>>> read_slots(const View& recorded);

  const MembershipCore& core_;
  ClusterArea area_;
  Executor& executor_;
  AreaHealer& healer_;
  std::uint32_t scans_ = 0;
};

}  // namespace corral::cluster
