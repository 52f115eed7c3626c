/// Creates a node's link endpoint, once membership knows the node's slot and incarnation.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "dlm/cluster/area/area_format.h"
#include "dlm/cluster/net/link.h"

namespace corral::cluster {

/// Where a peer listens.
struct Peer {
  Member member;
  std::vector<Address> addresses;
  std::uint16_t port = 0;
  std::uint32_t protocol = kProtocolVersion;  ///< the negotiated version
  std::string name{};                         ///< for the log
  /// If this is set, the link's users never learn of the peer, and each of its messages gets this reply on the
  /// membership channel. It must not change while the peer is listed.
  std::vector<std::byte> refusal{};

  bool operator==(const Peer&) const = default;
};

/// The counters cover all connections to one peer.
struct LinkQuality {
  std::uint64_t segments = 0;  ///< sent
  std::uint64_t retransmitted = 0;
  bool has_carrier = true;  ///< on this host's interface of the last connection
};

class LinkProvider {
 public:
  virtual ~LinkProvider() = default;
  /// The endpoint is valid until close().
  virtual Link& open(Member self) = 0;
  /// Sets the peers to connect to, excluding this node. Called whenever they change.
  virtual void set_peers(std::vector<Peer> peers) = 0;
  virtual void close() = 0;
  /// The path MTU of the last connection to the peer, or 0 if unknown.
  virtual std::uint32_t packet_bytes(Member peer) const = 0;
  virtual LinkQuality quality(Member peer) = 0;
};

}  // namespace corral::cluster
