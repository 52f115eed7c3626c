/// An address that goes along with a service: put on an interface of the node that runs it, and made known to the
/// network, so that neighbours send to this node from then on.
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
  std::uint8_t prefix = 0;  ///< bits of the network

  /// "10.0.0.100/24", "fd00::100/64". EINVAL.
  static Result<ServiceAddress> parse(std::string_view text);
  std::size_t size() const;  ///< of `bytes`
  /// Whether the other address, of `size()` bytes, is in the same network.
  bool is_near(const std::byte* other) const;
};

/// The interface that is up and has an address of the same network. ENODEV: none has.
Result<std::string> interface_near(const ServiceAddress& address);

/// True if it was put on, false if it was there. IPv6: usable at once, without a search for duplicates.
Result<bool> put_address(const ServiceAddress& address, const std::string& interface);
/// It need not be there.
Result<> remove_address(const ServiceAddress& address, const std::string& interface);
/// Tells the network: a gratuitous ARP request, or an unsolicited neighbour advertisement.
Result<> announce_address(const ServiceAddress& address, const std::string& interface);

}  // namespace corral
