/// A service's floating address. It is added to an interface of the service's node, and announced so that neighbours
/// update their caches.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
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
  /// Whether the other address, of `size()` bytes, is in the same subnet.
  bool is_near(const std::byte* other) const;
};

/// The interface that is up and has an address in the same subnet. Fails with ENODEV if there is none.
Result<std::string> interface_near(const ServiceAddress& address);

/// Returns true if the address was added, and false if it already existed. IPv6 addresses skip duplicate address
/// detection.
Result<bool> put_address(const ServiceAddress& address, const std::string& interface);
/// Succeeds if the address does not exist.
Result<> remove_address(const ServiceAddress& address, const std::string& interface);
/// Sends a gratuitous ARP request, or an unsolicited neighbour advertisement.
Result<> announce_address(const ServiceAddress& address, const std::string& interface);

}  // namespace corral
