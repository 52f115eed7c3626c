/// Chooses the addresses that a node publishes in its slot if it is mounted without -o addr=.
#pragma once

#include <string>
#include <vector>

#include "base/result.h"
#include "dlm/cluster/area/area_format.h"

namespace corral {

struct InterfaceAddress {
  std::string interface;
  cluster::Address address{};
  cluster::Address netmask{};  ///< same format as the address; for IPv4 the IPv4-mapped prefix is all ones
  bool has_carrier = true;
};

/// Returns the addresses that fit into a slot: IPv4 before IPv6, and otherwise in the given order. If there are too
/// many, it drops those that other hosts are least likely to reach: addresses on container and VM bridges, addresses on
/// interfaces without carrier, /32 addresses, and the first address of a subnet, which a host usually has as the
/// gateway of its own guests. Candidates that are among the `published` ones come first, so that a new address never
/// displaces one that other nodes use.
std::vector<cluster::Address> choose_addresses(const std::vector<InterfaceAddress>& candidates,
                                               const std::vector<cluster::Address>& published = {});

/// Applies choose_addresses() to the interfaces that are up. It skips loopback and link-local addresses, which are
/// useless to another host, and the addresses of services, which move away. If no address is left, it returns the
/// loopback address.
Result<std::vector<cluster::Address>> addresses_of_host(const std::vector<cluster::Address>& published = {});

}  // namespace corral
