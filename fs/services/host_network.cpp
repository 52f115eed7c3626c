#include "fs/services/host_network.h"

#include <algorithm>
#include <bit>
#include <cerrno>
#include <cstring>
#include <set>

#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/in.h>

#include "dlm/cluster/net/address.h"
#include "fs/node/floating_addresses.h"

namespace corral {

namespace {
cluster::Address node_address_of(const sockaddr& socket) {
  return socket.sa_family == AF_INET ? cluster::address_of(reinterpret_cast<const sockaddr_in&>(socket).sin_addr)
                                     : cluster::address_of(reinterpret_cast<const sockaddr_in6&>(socket).sin6_addr);
}

/// A node's address has IPv4 in its last four bytes.
ServiceAddress with_prefix(const sockaddr& socket, const sockaddr& netmask) {
  ServiceAddress address{.family = socket.sa_family};
  const cluster::Address bytes = node_address_of(socket);
  const cluster::Address mask = node_address_of(netmask);
  const std::size_t first = bytes.size() - address.size();
  for (std::size_t i = 0; i < address.size(); ++i) {
    address.bytes.at(i) = std::byte{bytes.at(first + i)};
    address.prefix = static_cast<std::uint8_t>(address.prefix + std::popcount(mask.at(first + i)));
  }
  return address;
}
}  // namespace

Result<HostNetwork> HostNetwork::read() {
  std::set<cluster::Address> floating = floating_addresses();
  ifaddrs* list = nullptr;
  if (getifaddrs(&list) != 0) return fail(errno, "cannot list this host's addresses: {}", std::strerror(errno));
  floating.merge(floating_addresses());
  HostNetwork network;
  for (const ifaddrs* one = list; one != nullptr; one = one->ifa_next) {
    // An IPv4 address may have a label, such as eth0:1.
    const std::string label = one->ifa_name;
    const std::string interface = label.substr(0, label.find(':'));
    // IFF_RUNNING is the operational state of RFC 2863 (Documentation/networking/operstates.rst).
    network.links[interface] = (one->ifa_flags & IFF_UP) != 0 && (one->ifa_flags & IFF_RUNNING) != 0;
    if (one->ifa_addr == nullptr || one->ifa_netmask == nullptr || (one->ifa_flags & IFF_UP) == 0) continue;
    const bool is_ip = one->ifa_addr->sa_family == AF_INET || one->ifa_addr->sa_family == AF_INET6;
    if (is_ip && !floating.contains(node_address_of(*one->ifa_addr)))
      network.addresses.push_back({interface, with_prefix(*one->ifa_addr, *one->ifa_netmask)});
  }
  freeifaddrs(list);
  return network;
}

bool HostNetwork::owns(const ServiceAddress& address) const {
  return std::ranges::any_of(addresses, [&](const OwnAddress& own) { return own.address.is(address); });
}

bool HostNetwork::has_subnet(const ServiceAddress& address, const std::string& interface) const {
  return std::ranges::any_of(addresses, [&](const OwnAddress& own) {
    return own.interface == interface && own.address.prefix == address.prefix && own.address.covers(address);
  });
}

Result<AddressPlace> HostNetwork::place_for(const std::string& address, const std::string& interface) const {
  TRY(const ServiceAddress wanted, ServiceAddress::parse(address));
  if (owns(wanted)) return fail(EADDRINUSE, "this host has {} already", address);
  if (!interface.empty()) return AddressPlace{interface};
  auto near = std::ranges::find_if(addresses, [&](const OwnAddress& own) { return wanted.covers(own.address); });
  if (near == addresses.end())
    near = std::ranges::find_if(addresses, [&](const OwnAddress& own) { return own.address.covers(wanted); });
  if (near == addresses.end())
    return fail(ENODEV, "no interface of this host has an address in the service's subnet: specify one (--interface)");
  return AddressPlace{near->interface};
}

std::string HostNetwork::obstacle_for(const Service& service) const {
  std::set<std::string> needed;
  if (!service.interface.empty()) needed.insert(service.interface);
  for (const std::string& address : service.addresses) {
    const auto place = place_for(address, service.interface);
    if (!place) return place.error().describe();
    needed.insert(place->interface);
  }
  for (const std::string& interface : needed) {
    const auto link = links.find(interface);
    if (link == links.end()) return fmt::format("this host has no network interface {}", interface);
    if (!link->second) return fmt::format("interface {} has no link", interface);
  }
  return {};
}

}  // namespace corral
