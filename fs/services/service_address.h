/// A service's floating address. It is added to an interface of the service's node, and announced so that neighbours
/// update their caches.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"

namespace corral {

struct ServiceAddress {
  int family = 0;  ///< AF_INET or AF_INET6
  std::array<std::byte, 16> bytes{};
  std::uint8_t prefix = 0;  ///< prefix length in bits

  /// "10.0.0.100/24", "fd00::100/64". EINVAL.
  static Result<ServiceAddress> parse(std::string_view text);
  std::size_t size() const;  ///< of `bytes`
  /// Whether the other is in this address's subnet.
  bool covers(const ServiceAddress& other) const { return family == other.family && is_near(other.bytes.data()); }
  /// Ignores the prefix length.
  bool is(const ServiceAddress& other) const { return family == other.family && bytes == other.bytes; }
  /// Whether the other address, of `size()` bytes, is in the same subnet.
  bool is_near(const std::byte* other) const;
};

/// How an address is added, so that the kernel never prefers it as the source of a connection. Such a connection would
/// break when the service moves, and a node that loses its connection to the disk or to its peers is fenced.
///
/// An IPv6 address is deprecated, which RFC 6724 (section 5, rule 3) avoids as a source. An IPv4 address becomes a
/// source through the route to its subnet, which the kernel adds with it unless it is secondary (fib_add_ifaddr() in
/// net/ipv4/fib_frontend.c). That route is replaced by one whose source is an address of the host.
struct AddressPlace {
  std::string interface;
  /// The host's own IPv4 address for the subnet. Without one, the kernel's route is used.
  std::optional<ServiceAddress> source{};
};

/// The source of the host's connections to that IPv4 address, if it has a route.
std::optional<ServiceAddress> source_towards(const ServiceAddress& address);

/// Returns true if the address was added, and false if it already existed. IPv6 addresses skip duplicate address
/// detection.
Result<bool> put_address(const ServiceAddress& address, const AddressPlace& place);
/// Also removes its route. Succeeds if the address does not exist.
Result<> remove_address(const ServiceAddress& address, const std::string& interface);
/// Sends a gratuitous ARP request, or an unsolicited neighbour advertisement.
Result<> announce_address(const ServiceAddress& address, const std::string& interface);

}  // namespace corral
