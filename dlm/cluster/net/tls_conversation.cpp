#include "dlm/cluster/net/tls_conversation.h"

#include <algorithm>
#include <array>
#include <cerrno>

#include <poll.h>
#include <sys/socket.h>

#include "base/ondisk/layout.h"
#include "dlm/cluster/net/address.h"

namespace corral::cluster {

std::vector<std::byte> make_frame(std::uint8_t kind, std::span<const std::byte> payload) {
  std::vector<std::byte> frame(sizeof(FrameHead) + payload.size());
  ondisk::view<FrameHead>(frame) = {.length = static_cast<std::uint32_t>(payload.size()), .kind = kind};
  std::ranges::copy(payload, frame.begin() + sizeof(FrameHead));
  return frame;
}

TlsConversation::TlsConversation(const TlsKey& key, const Address& address, std::uint16_t port, Duration limit)
    : tls_(key, TlsStream::Side::client), deadline_(clock_.now() + limit) {
  const SocketAddress there(address, port);
  FileDescriptor socket(::socket(there.family(), SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (socket && (::connect(socket.get(), there.get(), there.size()) == 0 || errno == EINPROGRESS))
    socket_ = std::move(socket);
  tls_.take_output(output_);
}

bool TlsConversation::advance() {
  const auto left = (deadline_ - clock_.now()) / std::chrono::milliseconds(1);
  pollfd ready{.fd = socket_.get(), .events = POLLIN, .revents = 0};
  if (!output_.empty()) ready.events |= POLLOUT;
  if (!socket_ || left <= 0 || poll(&ready, 1, static_cast<int>(left)) <= 0) return false;
  if ((ready.revents & POLLOUT) != 0 && !send_some()) return false;
  return (ready.revents & (POLLIN | POLLERR | POLLHUP)) == 0 || receive_some();
}

void TlsConversation::say(std::uint8_t kind, std::span<const std::byte> payload) {
  tls_.send(make_frame(kind, payload));
  tls_.take_output(output_);
}

bool TlsConversation::send_some() {
  const ssize_t sent = ::send(socket_.get(), output_.data(), output_.size(), MSG_NOSIGNAL);
  if (sent < 0) return errno == EAGAIN || errno == EINTR;
  output_.erase(output_.begin(), output_.begin() + sent);
  return true;
}

bool TlsConversation::receive_some() {
  std::array<std::byte, 4096> bytes;
  const ssize_t got = ::recv(socket_.get(), bytes.data(), bytes.size(), 0);
  if (got < 0) return errno == EAGAIN || errno == EINTR;
  if (got == 0 || !tls_.receive(std::span(bytes).first(static_cast<std::size_t>(got)), plain_)) return false;
  tls_.take_output(output_);
  return true;
}

}  // namespace corral::cluster
