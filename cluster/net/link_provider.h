/// How a node gets its end of the links, once membership knows which member it is.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "cluster/area/area_format.h"
#include "cluster/net/link.h"

namespace corral::cluster {

/// Where a peer listens.
struct Peer {
  Member member;
  std::vector<Address> addresses;
  std::uint16_t port = 0;
  std::uint32_t protocol = kProtocolVersion;  ///< the version that the two nodes speak
  std::string name{};                         ///< for the log

  bool operator==(const Peer&) const = default;
};

class LinkProvider {
 public:
  virtual ~LinkProvider() = default;
  /// The end lives until close().
  virtual Link& open(Member self) = 0;
  /// Names the peers that there should be connections to, without this node. Called when they change.
  virtual void set_peers(std::vector<Peer> peers) = 0;
  virtual void close() = 0;
  /// Length of the longest packets that go to and come from the peer, as its last connection had it; 0: not known.
  virtual std::uint32_t packet_bytes(Member peer) const = 0;
};

}  // namespace corral::cluster
