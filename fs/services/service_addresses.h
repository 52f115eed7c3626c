/// Manages the floating addresses of one service on this node.
///
/// Each address is recorded in a local file before it is added. If the guard is killed, another process can therefore
/// remove what it left behind. The files also tell these addresses from the host's own (fs/node/floating_addresses.h).
#pragma once

#include <string>
#include <vector>

#include "base/clock.h"
#include "fs/services/host_network.h"
#include "fs/services/service.h"
#include "fs/services/service_address.h"

namespace corral {

class ServiceAddresses {
 public:
  explicit ServiceAddresses(const Service& service);

  /// Adds and announces the addresses. Fails with EADDRINUSE if the host already has one. On failure, none is left.
  Result<> put();
  /// Call this periodically. It restores addresses that something has removed, and repeats the announcement a few
  /// times.
  void maintain();
  void remove();

  /// Removes the addresses that dead guards left in this network namespace.
  static void remove_left_behind();

 private:
  struct Placed {
    std::string text;
    ServiceAddress address;
    AddressPlace place;
    bool beside_own;  ///< the host had an address with the same subnet there
  };
  static bool may_restore(const Placed& one);
  Result<> place(const std::string& text, const HostNetwork& network);
  Result<> note() const;

  std::vector<std::string> wanted_;
  std::string interface_;
  std::string file_;
  std::vector<Placed> placed_;
  int announced_ = 0;
  Time looked_{};
};

}  // namespace corral
