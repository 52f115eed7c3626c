/// What the links ask of the kernel's TCP sockets.
#pragma once

#include <cstdint>
#include <optional>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "cluster/net/address.h"

namespace corral::cluster {

/// setsockopt(2). An option that the system lacks makes the link slower to notice things, no more.
void set_option(int socket, int level, int name, int value);

/// A listening socket for both families; for IPv4 alone where the host has no IPv6.
Result<FileDescriptor> listen_on(std::uint16_t port);

std::uint16_t port_of(int socket);

/// Where the other end of a connection is; none if it has broken.
std::optional<Address> peer_address_of(int socket);

/// Length of the longest packets on a connection: what the kernel holds for the MTU of the way. 0 where it does not
/// tell.
std::uint32_t packet_bytes_of(int socket);

}  // namespace corral::cluster
