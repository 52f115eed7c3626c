/// A snapshot of this host's network interfaces and of its own addresses, without those of services. It decides where a
/// service's address goes, and whether clients could reach it there.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/result.h"
#include "fs/services/service.h"
#include "fs/services/service_address.h"

namespace corral {

struct HostNetwork {
  struct OwnAddress {
    std::string interface;
    ServiceAddress address;
  };
  std::map<std::string, bool> links;  ///< for each interface, whether it is up and has a carrier
  std::vector<OwnAddress> addresses;

  /// May block on the kernel's rtnl lock.
  static Result<HostNetwork> read();

  /// The named interface, or else the first with an address in the subnet. Fails with ENODEV if there is none, and with
  /// EADDRINUSE if the address is one of the host's own.
  Result<AddressPlace> place_for(const std::string& address, const std::string& interface) const;
  /// Why clients could not reach the service on this host, or nothing.
  std::string obstacle_for(const Service& service) const;
  bool owns(const ServiceAddress& address) const;
  /// Whether the interface has an address of the host with the same subnet and prefix length.
  bool has_subnet(const ServiceAddress& address, const std::string& interface) const;
};

}  // namespace corral
