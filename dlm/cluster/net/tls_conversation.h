/// A short TLS connection to a node from a program that is no member. One thread drives it, and blocks meanwhile. See
/// "Links" in docs/internals/SPEC.md.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include "base/clock.h"
#include "base/file_descriptor.h"
#include "base/ondisk/endian.h"
#include "dlm/cluster/net/tls_stream.h"

namespace corral::cluster {

/// Precedes every message on a connection.
struct FrameHead {
  ondisk::be32 length;  ///< of the payload
  std::uint8_t kind;
};
static_assert(sizeof(FrameHead) == 5);

std::vector<std::byte> make_frame(std::uint8_t kind, std::span<const std::byte> payload);

class TlsConversation {
 public:
  /// Begins to connect. The conversation ends after `limit` at the latest.
  TlsConversation(const TlsKey& key, const Address& address, std::uint16_t port, Duration limit);

  /// Sends and receives pending data. Returns false when the connection has failed or closed, or the time is up.
  bool advance();
  /// True once the other side has proved that it knows the cluster's secret.
  bool ready() const { return tls_.ready(); }
  void say(std::uint8_t kind, std::span<const std::byte> payload);
  std::span<const std::byte> heard() const { return plain_; }
  bool was_key_refused() const { return tls_.was_key_refused(); }

 private:
  bool send_some();
  bool receive_some();

  SystemClock clock_;
  FileDescriptor socket_;
  TlsStream tls_;
  Time deadline_;
  std::vector<std::byte> output_;
  std::vector<std::byte> plain_;
};

}  // namespace corral::cluster
