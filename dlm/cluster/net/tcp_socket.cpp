#include "dlm/cluster/net/tcp_socket.h"

#include <cerrno>
#include <cstring>

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include "base/check.h"

namespace corral::cluster {

void set_option(int socket, int level, int name, int value) {
  (void)setsockopt(socket, level, name, &value, sizeof(value));
}

Result<FileDescriptor> listen_on(std::uint16_t port) {
  constexpr int kBacklog = 64;
  for (int family : {AF_INET6, AF_INET}) {
    FileDescriptor socket(::socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (!socket) continue;
    set_option(socket.get(), SOL_SOCKET, SO_REUSEADDR, 1);
    if (family == AF_INET6) set_option(socket.get(), IPPROTO_IPV6, IPV6_V6ONLY, 0);
    const SocketAddress any = SocketAddress::any(family, port);
    const int bound = ::bind(socket.get(), any.get(), any.size());
    if (bound != 0 && errno == EADDRNOTAVAIL && family == AF_INET6) continue;
    if (bound != 0 || ::listen(socket.get(), kBacklog) != 0)
      return fail(errno, "cannot listen on TCP port {}: {}", port, std::strerror(errno));
    return socket;
  }
  return fail(errno, "cannot make a TCP socket: {}", std::strerror(errno));
}

std::uint16_t port_of(int socket) {
  sockaddr_in6 address{};
  socklen_t length = sizeof(address);
  CHECK_INVARIANT(getsockname(socket, reinterpret_cast<sockaddr*>(&address), &length) == 0);
  return ntohs(address.sin6_port);  // same offset in both address families
}

namespace {
std::optional<Address> address_from(decltype(getpeername)* get_name, int socket) {
  sockaddr_in6 six{};
  socklen_t length = sizeof(six);
  if (get_name(socket, reinterpret_cast<sockaddr*>(&six), &length) != 0) return std::nullopt;
  if (six.sin6_family == AF_INET6) return address_of(six.sin6_addr);
  return address_of(reinterpret_cast<const sockaddr_in&>(six).sin_addr);
}
}  // namespace

std::optional<Address> peer_address_of(int socket) {
  return address_from(getpeername, socket);
}

std::optional<Address> local_address_of(int socket) {
  return address_from(getsockname, socket);
}

std::optional<Address> local_address_towards(const Address& remote, std::uint16_t port) {
  const SocketAddress to(remote, port);
  const FileDescriptor probe(socket(to.family(), SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (!probe || connect(probe.get(), to.get(), to.size()) != 0) return std::nullopt;
  return local_address_of(probe.get());
}

SegmentCounts segment_counts_of(int socket) {
  // These are the offsets of tcpi_total_retrans and tcpi_segs_out in <linux/tcp.h>. glibc's structure lacks the second.
  constexpr std::size_t kRetransmitted = 100;
  constexpr std::size_t kSent = 136;
  static_assert(offsetof(tcp_info, tcpi_total_retrans) == kRetransmitted);
  std::array<std::uint32_t, (kSent / 4) + 1> info{};
  socklen_t length = sizeof(info);
  getsockopt(socket, IPPROTO_TCP, TCP_INFO, info.data(), &length);
  return {info[kSent / 4], info[kRetransmitted / 4]};
}

// tcp_get_info() in net/ipv4/tcp.c: tcpi_pmtu is icsk_pmtu_cookie.
std::uint32_t packet_bytes_of(int socket) {
  tcp_info info{};
  socklen_t length = sizeof(info);
  return getsockopt(socket, IPPROTO_TCP, TCP_INFO, &info, &length) == 0 ? info.tcpi_pmtu : 0;
}

}  // namespace corral::cluster
