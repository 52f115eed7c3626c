/// How `corral snapshot` reads a snapshot from the mount process that serves it.
///
/// The command sends a SnapshotRequest to the control socket, and connects to the socket that the reply names. There it
/// passes three descriptors: its end's peer of a SOCK_SEQPACKET pair, the store, and shared memory with the buffers.
/// All else goes over that pair, in the encoding of base/archive.h. The snapshot ends when either end closes, so no
/// crash leaves one behind.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/archive.h"
#include "base/json_struct.h"
#include "base/process/descriptor_message.h"

namespace corral::snapshot_channel {

/// Both programs must have the same.
inline constexpr std::uint32_t kVersion = 1;
inline constexpr std::uint32_t kBuffers = 32;
inline constexpr std::size_t kBufferBytes = std::size_t{512} << 10;

struct SnapshotRequest {
  std::string command = "snapshot";
  std::uint32_t version = kVersion;
  std::uint64_t limit_bytes = 0;
  std::uint32_t timeout_seconds = 0;
  bool reads_free_as_zeros = false;
};
JSON_KEYS(SnapshotRequest, command, version, limit_bytes, timeout_seconds, reads_free_as_zeros)

struct Invitation {
  std::string socket{};
};
JSON_KEYS(Invitation, socket)

/// The channel, the store and the shared memory.
using Descriptors = DescriptorMessage<char, 3>;

/// A length of 0 is the command's last message. It says that the view has served its purpose, and asks whether the
/// snapshot has held until now.
struct Read {
  std::uint32_t buffer = 0;
  std::uint64_t offset_bytes = 0;
  std::uint64_t length_bytes = 0;
};
void fields(auto& visit, Read& it) {
  visit(it.buffer, it.offset_bytes, it.length_bytes);
}

struct Reply {
  enum class Kind : std::uint8_t {
    taken,  ///< the first message, unless the snapshot could not be taken
    read,
    ended,  ///< the last message; it fails the reads that have no reply
  };
  Kind kind = Kind::ended;
  std::uint32_t buffer = 0;
  std::string error{};  ///< empty after a success
  // With `taken`.
  std::uint64_t size_bytes = 0;
  std::uint32_t sector_bytes = 0;
  bool has_acls = false;
};
void fields(auto& visit, Reply& it) {
  visit(it.kind, it.buffer, it.error, it.size_bytes, it.sector_bytes, it.has_acls);
}

/// The socket has space for all messages that can be outstanding, so this fails only if the peer has closed.
bool send(int socket, const auto& message) {
  const std::string bytes = to_archive(message);
  return ::send(socket, bytes.data(), bytes.size(), MSG_NOSIGNAL | MSG_DONTWAIT) >= 0;
}

/// Passes on the messages that have arrived. Returns false if the peer has closed, or has sent an invalid one.
template <class Message>
bool receive_all(int socket, const auto& take) {
  for (std::array<char, 4096> bytes;;) {
    const ssize_t length = ::recv(socket, bytes.data(), bytes.size(), MSG_DONTWAIT);
    // A peer that closes with unread messages causes one ECONNRESET, which comes before its own last messages.
    if (length < 0 && errno == ECONNRESET) continue;
    if (length <= 0) return length < 0 && errno == EAGAIN;
    std::optional<Message> message = from_archive<Message>({bytes.data(), static_cast<std::size_t>(length)});
    if (!message) return false;
    take(*std::move(message));
  }
}

}  // namespace corral::snapshot_channel
