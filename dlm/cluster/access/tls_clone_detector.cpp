#include "dlm/cluster/access/tls_clone_detector.h"

#include <algorithm>
#include <array>
#include <cerrno>

#include <poll.h>
#include <sys/socket.h>

#include "base/file_descriptor.h"
#include "base/ondisk/endian.h"
#include "base/ondisk/layout.h"
#include "dlm/cluster/net/address.h"

namespace corral::cluster {

using ondisk::be32;
using ondisk::view;

namespace {

/// Enough for a connect, a handshake and one disk read on the peer.
constexpr Duration kReplyTimeout = std::chrono::seconds(2);
constexpr std::size_t kConcurrentQueries = 16;

struct FrameHead {
  be32 length;
  std::uint8_t kind;
};
static_assert(sizeof(FrameHead) == 5);

std::vector<std::byte> question_about(NodeId slot) {
  std::vector<std::byte> frame(sizeof(FrameHead) + sizeof(be32));
  view<FrameHead>(frame) = {.length = sizeof(be32), .kind = kSlotQuery};
  view<be32>(frame, sizeof(FrameHead)) = slot.value;
  return frame;
}

/// Returns true once the frame is complete, whatever it contains.
bool take_reply(std::span<const std::byte> plain, NodeId about, std::optional<Slot>& slot) {
  if (plain.size() < sizeof(FrameHead)) return false;
  const auto& head = view<FrameHead>(plain);
  if (head.kind != kSlotQuery || head.length != kSlotRecordBytes) return true;
  if (plain.size() < sizeof(FrameHead) + kSlotRecordBytes) return false;
  std::vector<std::byte> record(kRecordBytes);
  std::ranges::copy(plain.subspan(sizeof(FrameHead), kSlotRecordBytes), record.begin());
  if (Result<Slot> decoded = decode_slot(record, about)) slot = *std::move(decoded);
  return true;
}

/// A connection that one thread drives until a deadline.
class Conversation {
 public:
  Conversation(const TlsKey& key, FileDescriptor socket, Time deadline)
      : socket_(std::move(socket)), tls_(key, TlsStream::Side::client), deadline_(deadline) {
    tls_.take_output(output_);
  }

  /// Sends and receives pending data. Returns false when the connection closes or the deadline passes.
  bool advance() {
    const auto left = (deadline_ - clock_.now()) / std::chrono::milliseconds(1);
    pollfd ready{.fd = socket_.get(), .events = POLLIN, .revents = 0};
    if (!output_.empty()) ready.events |= POLLOUT;
    if (left <= 0 || poll(&ready, 1, static_cast<int>(left)) <= 0) return false;
    if ((ready.revents & POLLOUT) != 0 && !send_some()) return false;
    return (ready.revents & (POLLIN | POLLERR | POLLHUP)) == 0 || receive_some();
  }
  bool ready() const { return tls_.ready(); }
  void say(std::span<const std::byte> bytes) {
    tls_.send(bytes);
    tls_.take_output(output_);
  }
  std::span<const std::byte> heard() const { return plain_; }
  bool was_key_refused() const { return tls_.was_key_refused(); }

 private:
  bool send_some() {
    const ssize_t sent = ::send(socket_.get(), output_.data(), output_.size(), MSG_NOSIGNAL);
    if (sent < 0) return errno == EAGAIN || errno == EINTR;
    output_.erase(output_.begin(), output_.begin() + sent);
    return true;
  }
  bool receive_some() {
    std::array<std::byte, 4096> bytes;
    const ssize_t got = ::recv(socket_.get(), bytes.data(), bytes.size(), 0);
    if (got < 0) return errno == EAGAIN || errno == EINTR;
    if (got == 0 || !tls_.receive(std::span(bytes).first(static_cast<std::size_t>(got)), plain_)) return false;
    tls_.take_output(output_);
    return true;
  }

  SystemClock clock_;
  FileDescriptor socket_;
  TlsStream tls_;
  Time deadline_;
  std::vector<std::byte> output_;
  std::vector<std::byte> plain_;
};

}  // namespace

TlsCloneDetector::TlsCloneDetector(EventLoop& loop, const Header& header)
    : SlotCloneDetector(loop.executor()),
      loop_(loop),
      key_(std::make_shared<const TlsKey>(header.cluster, header.secret)),
      threads_(loop, kConcurrentQueries) {}

TlsCloneDetector::SlotReply TlsCloneDetector::ask_at(const TlsKey& key, const Address& address, std::uint16_t port,
                                                     NodeId about) {
  const SocketAddress there(address, port);
  FileDescriptor socket(::socket(there.family(), SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (!socket || (::connect(socket.get(), there.get(), there.size()) != 0 && errno != EINPROGRESS)) return {};
  Conversation conversation(key, std::move(socket), SystemClock().now() + kReplyTimeout);
  SlotReply reply;
  while (!take_reply(conversation.heard(), about, reply.slot) && conversation.advance()) {
    if (reply.is_member || !conversation.ready()) continue;
    reply.is_member = true;
    conversation.say(question_about(about));
  }
  reply.has_other_secret = conversation.was_key_refused();
  return reply;
}

Task<void> TlsCloneDetector::ask_into(Address address, std::uint16_t port, NodeId about, SlotReply& best) {
  auto said = std::make_shared<SlotReply>();
  co_await threads_.run([key = key_, address, port, about, said] { *said = ask_at(*key, address, port, about); });
  best.is_member = best.is_member || said->is_member;
  best.has_other_secret = best.has_other_secret || said->has_other_secret;
  if (said->slot) best.slot = std::move(said->slot);
}

Task<TlsCloneDetector::SlotReply> TlsCloneDetector::query(const Slot& node, NodeId about) {
  SlotReply reply;
  Scope asked(loop_.executor());
  for (const Address& address : node.addresses)
    asked.spawn(ask_into(address, node.port, about, reply));
  co_await asked.join();
  co_return reply;
}

}  // namespace corral::cluster
