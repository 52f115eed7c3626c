/// The addresses that a node publishes in its slot when -o addr= does not name them.
#pragma once

#include <string>
#include <vector>

#include "base/result.h"
#include "cluster/area/area_format.h"

namespace corral {

struct InterfaceAddress {
  std::string interface;
  cluster::Address address{};
  cluster::Address netmask{};  ///< as long as the address, so all ones in the IPv4 prefix
  bool has_carrier = true;
};

/// The addresses that fit into a slot: IPv4 before IPv6, otherwise in the given order. If there are too many, those
/// that other hosts are least likely to reach are left out: addresses on the bridges of containers and virtual
/// machines, on interfaces without carrier, single addresses (/32), and the first address of a network, where a host is
/// usually the gateway of its own guests.
std::vector<cluster::Address> choose_addresses(const std::vector<InterfaceAddress>& candidates);

/// choose_addresses() of the interfaces that are up, without loopback and link-local addresses, which mean nothing on
/// another host, and without the addresses of services, which move away. Where there are none: the loopback's.
Result<std::vector<cluster::Address>> addresses_of_host();

}  // namespace corral
