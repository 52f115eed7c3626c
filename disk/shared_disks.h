/// The disks that a partition or a logical volume lies on, where volumes of other clusters may lie, too. Reservations
/// are whole disks', so each of them is registered with, reserved and fenced by itself.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/result.h"
#include "disk/host_share.h"
#include "disk/reservation.h"

namespace corral {

struct SharedDisk {
  std::string identity;  ///< disk_identity(), by which they are in order
  std::string name;      ///< for messages
  std::unique_ptr<Reservations> reservations;
  std::unique_ptr<HostShare> share;
  std::string host{};  ///< the name of this host
};

class SharedDisks {
 public:
  virtual ~SharedDisks() = default;
  /// Those that the device lies on now, in an order that is the same on all hosts; a logical volume may have been
  /// extended to further ones. They live as long as this object. EOPNOTSUPP, with the reason, where they are of no use
  /// for fencing.
  virtual Result<std::vector<SharedDisk*>> find() = 0;
};

}  // namespace corral
