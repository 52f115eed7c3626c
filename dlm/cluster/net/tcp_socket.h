/// TCP socket helpers for the links.
#pragma once

#include <cstdint>
#include <optional>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "dlm/cluster/net/address.h"

namespace corral::cluster {

/// setsockopt(2), ignoring errors. A missing option only delays failure detection.
void set_option(int socket, int level, int name, int value);

/// Returns a dual-stack listening socket, or an IPv4 one if the host has no IPv6.
Result<FileDescriptor> listen_on(std::uint16_t port);

std::uint16_t port_of(int socket);

/// The peer's address. Empty if the connection has broken.
std::optional<Address> peer_address_of(int socket);

/// The connection's path MTU as the kernel knows it, or 0 if unknown.
std::uint32_t packet_bytes_of(int socket);
std::optional<Address> local_address_of(int socket);
/// The address that a connection to `remote` would get, or nothing if there is no route. No packet is sent.
std::optional<Address> local_address_towards(const Address& remote, std::uint16_t port);

/// Both wrap around.
struct SegmentCounts {
  std::uint32_t sent = 0;
  std::uint32_t retransmitted = 0;
};
SegmentCounts segment_counts_of(int socket);

}  // namespace corral::cluster
