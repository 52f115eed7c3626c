/// Finds out whether the interface that has a local address is plugged in. Netlink may wait for the kernel's RTNL lock,
/// so a thread asks, and the result comes with a later call.
#pragma once

#include <map>
#include <memory>
#include <string>

#include "base/async/detached_worker.h"
#include "dlm/cluster/area/area_format.h"

namespace corral::cluster {

struct NetworkInterface {
  std::string name{};
  std::string kind{};  ///< IFLA_INFO_KIND; empty for hardware
  bool is_lower_up = false;
  int master = 0;
  int parent = 0;  ///< IFLA_LINK, if that is in the same namespace
};

/// `interfaces` are by index. A bridge has carrier as long as a guest is attached, so its other ports decide.
bool interface_has_carrier(const std::map<int, NetworkInterface>& interfaces, int index);

class CarrierWatch {
 public:
  CarrierWatch();
  /// Starts a check, unless one is running.
  void check(const Address& local);
  /// According to the last check. True if nothing is known.
  bool has_carrier(const Address& local) const;

 private:
  struct Known;
  std::shared_ptr<Known> known_;
  DetachedWorker worker_;
};

}  // namespace corral::cluster
