#include "fs/node/host_addresses.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <map>
#include <optional>
#include <utility>

#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/in.h>

#include "dlm/cluster/net/address.h"
#include "fs/node/floating_addresses.h"

namespace corral {

namespace {
/// Matches the default interface names of Docker, Podman, libvirt, LXC, LXD, Incus and the common Kubernetes networks.
bool is_guest_interface(const std::string& name) {
  constexpr std::array kPrefixes{"docker", "podman",  "virbr", "lxcbr",  "lxdbr", "incusbr",      "cni",
                                 "kube-",  "flannel", "cali",  "cilium", "tunl",  "vxlan.calico", "nodelocaldns"};
  // Docker names a network's bridge "br-" plus 12 hexadecimal digits. OpenStack's br-ex and br-mgmt must not match.
  const bool of_docker = name.size() == 15 && name.starts_with("br-") &&
                         name.find_first_not_of("0123456789abcdef", 3) == std::string::npos;
  return of_docker || std::ranges::any_of(kPrefixes, [&](const char* prefix) { return name.starts_with(prefix); });
}

bool is_first_of_network(const InterfaceAddress& one) {
  cluster::Address host{};
  for (std::size_t i = 0; i < host.size(); ++i)
    host[i] = static_cast<std::uint8_t>(one.address[i] & ~one.netmask[i]);
  cluster::Address first{};
  first.back() = 1;
  return host == first;
}

/// The reasons why other hosts may not reach an address, as a sort key. Lower is better.
using Unlikeliness = std::array<bool, 4>;

Unlikeliness unlikeliness(const InterfaceAddress& one) {
  const bool single = cluster::is_ipv4(one.address) && one.netmask.back() == 0xFF;
  return {is_guest_interface(one.interface), !one.has_carrier, single, is_first_of_network(one)};
}

std::optional<InterfaceAddress> candidate_of(const ifaddrs& one) {
  if (one.ifa_addr == nullptr || one.ifa_netmask == nullptr) return std::nullopt;
  if ((one.ifa_flags & IFF_UP) == 0 || (one.ifa_flags & IFF_LOOPBACK) != 0) return std::nullopt;
  InterfaceAddress found{.interface = one.ifa_name, .has_carrier = (one.ifa_flags & IFF_RUNNING) != 0};
  if (one.ifa_addr->sa_family == AF_INET) {
    found.address = cluster::address_of(reinterpret_cast<const sockaddr_in*>(one.ifa_addr)->sin_addr);
    found.netmask = cluster::address_of(reinterpret_cast<const sockaddr_in*>(one.ifa_netmask)->sin_addr);
    std::fill_n(found.netmask.begin(), found.netmask.size() - sizeof(in_addr), 0xFF);
    return found;
  }
  if (one.ifa_addr->sa_family != AF_INET6) return std::nullopt;
  const in6_addr& address = reinterpret_cast<const sockaddr_in6*>(one.ifa_addr)->sin6_addr;
  if (IN6_IS_ADDR_LINKLOCAL(&address)) return std::nullopt;
  found.address = cluster::address_of(address);
  found.netmask = cluster::address_of(reinterpret_cast<const sockaddr_in6*>(one.ifa_netmask)->sin6_addr);
  return found;
}
}  // namespace

std::vector<cluster::Address> choose_addresses(const std::vector<InterfaceAddress>& candidates,
                                               const std::vector<cluster::Address>& published) {
  const bool all_fit = candidates.size() <= cluster::kMostAddresses;
  std::multimap<std::pair<Unlikeliness, bool>, cluster::Address> ranked;
  for (const InterfaceAddress& one : candidates)
    ranked.emplace(std::pair(all_fit ? Unlikeliness() : unlikeliness(one), !cluster::is_ipv4(one.address)),
                   one.address);
  std::vector<cluster::Address> chosen;
  for (const cluster::Address& address : published)
    if (std::ranges::find(candidates, address, &InterfaceAddress::address) != candidates.end())
      chosen.push_back(address);
  for (const auto& [rank, address] : ranked)
    if (chosen.size() < cluster::kMostAddresses && std::ranges::find(chosen, address) == chosen.end())
      chosen.push_back(address);
  return chosen;
}

Result<std::vector<cluster::Address>> addresses_of_host(const std::vector<cluster::Address>& published) {
  std::set<cluster::Address> floating = floating_addresses();
  ifaddrs* list = nullptr;
  if (getifaddrs(&list) != 0) return fail(errno, "cannot list this host's addresses: {}", std::strerror(errno));
  std::vector<InterfaceAddress> candidates;
  for (const ifaddrs* one = list; one != nullptr; one = one->ifa_next)
    if (auto candidate = candidate_of(*one)) candidates.push_back(*std::move(candidate));
  freeifaddrs(list);
  floating.merge(floating_addresses());
  std::erase_if(candidates, [&](const InterfaceAddress& one) { return floating.contains(one.address); });
  if (candidates.empty()) return std::vector{cluster::address_of(in6_addr(IN6ADDR_LOOPBACK_INIT))};
  return choose_addresses(candidates, published);
}

}  // namespace corral
