/// The disks under a partition or logical volume, which other clusters' volumes may share. Reservations cover whole
/// disks, so each disk is registered, reserved and fenced separately.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "base/disk/host_share.h"
#include "base/disk/reservation.h"
#include "base/result.h"

namespace corral {

struct SharedDisk {
  std::string identity;  ///< disk_identity(), the sort key
  std::string name;      ///< for messages
  std::unique_ptr<Reservations> reservations;
  std::unique_ptr<HostShare> share;
  std::string host{};  ///< the name of this host
  /// stop_mapped_writers() for this disk. Empty where files cannot be mapped.
  std::function<Task<Result<>>()> stop_mapped_writers{};
};

class SharedDisks {
 public:
  virtual ~SharedDisks() = default;
  /// Returns the current underlying disks, in the same order on all hosts. Extending a logical volume can add some.
  /// They stay valid as long as this object. Fails with EOPNOTSUPP if they cannot be used for fencing.
  virtual Result<std::vector<SharedDisk*>> find() = 0;
};

}  // namespace corral
