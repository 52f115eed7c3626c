#include "fs/services/service_address.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <span>
#include <utility>
#include <vector>

#include <arpa/inet.h>
#include <linux/if_packet.h>
#include <linux/netlink.h>
#include <linux/rtnetlink.h>
#include <net/ethernet.h>
#include <net/if.h>
#include <net/if_arp.h>
#include <netinet/icmp6.h>
#include <netinet/in.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include "base/file_descriptor.h"
#include "base/parse_number.h"

namespace corral {

namespace {
constexpr std::size_t kHardwareBytes = ETH_ALEN;
using HardwareAddress = std::array<std::byte, kHardwareBytes>;

Result<int> index_of(const std::string& interface) {
  const unsigned index = if_nametoindex(interface.c_str());
  if (index == 0) return fail(ENODEV, "this host has no network interface {}", interface);
  return static_cast<int>(index);
}

Result<FileDescriptor> open_socket(int family, int type, int protocol) {
  FileDescriptor socket(::socket(family, type | SOCK_CLOEXEC, protocol));
  if (!socket) return fail(errno, "cannot make a socket: {}", std::strerror(errno));
  return socket;
}

/// An rtnetlink(7) request.
class NetlinkRequest {
 public:
  template <class Message>
  NetlinkRequest(std::uint16_t type, std::uint16_t flags, const Message& message) : type_(type), flags_(flags) {
    append(std::as_bytes(std::span(&message, 1)));
  }
  /// All values are a multiple of four bytes long, so they need no padding.
  template <class Value>
  void add(std::uint16_t type, const Value& value) {
    add_bytes(type, std::as_bytes(std::span(&value, 1)));
  }
  void add(std::uint16_t type, const ServiceAddress& address) {
    add_bytes(type, std::span(address.bytes).first(address.size()));
  }
  std::vector<std::byte> bytes() const {
    const nlmsghdr head{.nlmsg_len = static_cast<std::uint32_t>(NLMSG_LENGTH(body_.size())),
                        .nlmsg_type = type_,
                        .nlmsg_flags = static_cast<std::uint16_t>(NLM_F_REQUEST | NLM_F_ACK | flags_),
                        .nlmsg_seq = 1,
                        .nlmsg_pid = 0};
    std::vector<std::byte> all(sizeof(head));
    std::memcpy(all.data(), &head, sizeof(head));
    all.insert(all.end(), body_.begin(), body_.end());
    return all;
  }

 private:
  void add_bytes(std::uint16_t type, std::span<const std::byte> value) {
    const rtattr attribute{.rta_len = static_cast<std::uint16_t>(RTA_LENGTH(value.size())), .rta_type = type};
    append(std::as_bytes(std::span(&attribute, 1)));
    append(value);
  }
  void append(std::span<const std::byte> bytes) { body_.insert(body_.end(), bytes.begin(), bytes.end()); }

  std::uint16_t type_;
  std::uint16_t flags_;
  std::vector<std::byte> body_;
};

NetlinkRequest address_request(std::uint16_t type, std::uint16_t flags, const ServiceAddress& address, int index) {
  NetlinkRequest request(type, flags,
                         ifaddrmsg{.ifa_family = static_cast<std::uint8_t>(address.family),
                                   .ifa_prefixlen = address.prefix,
                                   .ifa_flags = 0,
                                   .ifa_scope = RT_SCOPE_UNIVERSE,
                                   .ifa_index = static_cast<std::uint32_t>(index)});
  request.add(IFA_LOCAL, address);
  request.add(IFA_ADDRESS, address);
  return request;
}

/// The route to an IPv4 address's subnet. Its metric is higher than those of the host's own routes, and contains the
/// host part of the address, so that services in one subnet do not remove each other's route.
NetlinkRequest route_request(std::uint16_t type, std::uint16_t flags, const ServiceAddress& address, int index) {
  constexpr std::uint32_t kLowestMetric = 1U << 30;
  std::uint32_t number = 0;
  std::memcpy(&number, address.bytes.data(), sizeof(number));
  const std::uint32_t mask = ~std::uint32_t{0} << (32 - address.prefix);
  rtmsg route{};
  route.rtm_family = AF_INET;
  route.rtm_dst_len = address.prefix;
  route.rtm_table = RT_TABLE_MAIN;
  route.rtm_protocol = RTPROT_STATIC;
  route.rtm_scope = RT_SCOPE_LINK;
  route.rtm_type = RTN_UNICAST;
  NetlinkRequest request(type, flags, route);
  request.add(RTA_DST, number & htonl(mask));
  request.add(RTA_OIF, index);
  request.add(RTA_PRIORITY, kLowestMetric + (ntohl(number) & ~mask));
  return request;
}

/// Returns the kernel's reply: 0 or an errno.
Result<int> ask_kernel(const NetlinkRequest& request) {
  TRY(const FileDescriptor socket, open_socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE));
  const std::vector<std::byte> bytes = request.bytes();
  if (send(socket.get(), bytes.data(), bytes.size(), 0) < 0)
    return fail(errno, "cannot send a netlink address request: {}", std::strerror(errno));
  struct {
    nlmsghdr head;
    nlmsgerr error;
    std::array<std::byte, 512> rest;
  } reply{};
  if (recv(socket.get(), &reply, sizeof(reply), 0) < 0 || reply.head.nlmsg_type != NLMSG_ERROR)
    return fail(EIO, "the netlink reply to an address request is invalid");
  return -reply.error.error;
}

Result<HardwareAddress> hardware_address(int socket, const std::string& interface) {
  ifreq request{};
  interface.copy(request.ifr_name, IFNAMSIZ - 1);
  if (ioctl(socket, SIOCGIFHWADDR, &request) != 0) return fail(errno, "{}: {}", interface, std::strerror(errno));
  if (request.ifr_hwaddr.sa_family != ARPHRD_ETHER) return fail(EOPNOTSUPP, "{}: not an Ethernet interface", interface);
  HardwareAddress address;
  std::memcpy(address.data(), request.ifr_hwaddr.sa_data, address.size());
  return address;
}

/// RFC 5227, section 2.3: an ARP request that names the address as sender and as target.
Result<> announce_by_arp(const ServiceAddress& address, const std::string& interface) {
  TRY(const int index, index_of(interface));
  TRY(const FileDescriptor socket, open_socket(AF_PACKET, SOCK_DGRAM, 0));
  TRY(const HardwareAddress own, hardware_address(socket.get(), interface));
  struct {
    arphdr head{.ar_hrd = htons(ARPHRD_ETHER),
                .ar_pro = htons(ETHERTYPE_IP),
                .ar_hln = kHardwareBytes,
                .ar_pln = 4,
                .ar_op = htons(ARPOP_REQUEST)};
    std::array<std::byte, 20> addresses{};
  } packet;
  std::ranges::copy(own, packet.addresses.begin());
  std::copy_n(address.bytes.begin(), 4, packet.addresses.begin() + 6);
  std::copy_n(address.bytes.begin(), 4, packet.addresses.begin() + 16);
  sockaddr_ll everybody{.sll_family = AF_PACKET,
                        .sll_protocol = htons(ETHERTYPE_ARP),
                        .sll_ifindex = index,
                        .sll_hatype = 0,
                        .sll_pkttype = 0,
                        .sll_halen = kHardwareBytes,
                        .sll_addr = {0xff, 0xff, 0xff, 0xff, 0xff, 0xff}};
  if (sendto(socket.get(), &packet, sizeof(packet), 0, reinterpret_cast<sockaddr*>(&everybody), sizeof(everybody)) < 0)
    return fail(errno, "{}: cannot send an ARP request: {}", interface, std::strerror(errno));
  return {};
}

/// RFC 4861, sections 4.4 and 7.2.6: to all nodes, with the override flag, and a hop limit of 255. The kernel adds the
/// checksum.
Result<> announce_by_advertisement(const ServiceAddress& address, const std::string& interface) {
  TRY(const int index, index_of(interface));
  TRY(const FileDescriptor socket, open_socket(AF_INET6, SOCK_RAW, IPPROTO_ICMPV6));
  TRY(const HardwareAddress own, hardware_address(socket.get(), interface));
  struct {
    nd_neighbor_advert head{};
    std::uint8_t option = ND_OPT_TARGET_LINKADDR;
    std::uint8_t option_length = 1;  // in units of eight bytes
    HardwareAddress own{};
  } packet;
  packet.head.nd_na_type = ND_NEIGHBOR_ADVERT;
  packet.head.nd_na_flags_reserved = ND_NA_FLAG_OVERRIDE;
  std::memcpy(&packet.head.nd_na_target, address.bytes.data(), address.size());
  packet.own = own;
  const int hops = 255;
  sockaddr_in6 from{};
  from.sin6_family = AF_INET6;
  std::memcpy(&from.sin6_addr, address.bytes.data(), address.size());
  sockaddr_in6 everybody{};
  everybody.sin6_family = AF_INET6;
  everybody.sin6_scope_id = static_cast<std::uint32_t>(index);
  inet_pton(AF_INET6, "ff02::1", &everybody.sin6_addr);
  const bool sent =
      setsockopt(socket.get(), IPPROTO_IPV6, IPV6_MULTICAST_HOPS, &hops, sizeof(hops)) == 0 &&
      bind(socket.get(), reinterpret_cast<sockaddr*>(&from), sizeof(from)) == 0 &&
      sendto(socket.get(), &packet, sizeof(packet), 0, reinterpret_cast<sockaddr*>(&everybody), sizeof(everybody)) >= 0;
  if (!sent) return fail(errno, "{}: cannot send a neighbour advertisement: {}", interface, std::strerror(errno));
  return {};
}
}  // namespace

Result<ServiceAddress> ServiceAddress::parse(std::string_view text) {
  const std::size_t slash = text.find('/');
  const std::string host(text.substr(0, slash));
  ServiceAddress address;
  address.family = host.find(':') == std::string::npos ? AF_INET : AF_INET6;
  const auto prefix = slash == std::string_view::npos ? std::optional<std::uint8_t>()
                                                      : parse_number<std::uint8_t>(text.substr(slash + 1));
  if (inet_pton(address.family, host.c_str(), address.bytes.data()) != 1 || !prefix || *prefix == 0 ||
      *prefix > 8 * address.size())
    return fail(EINVAL, "\"{}\" is not an address with a prefix length, such as 10.0.0.100/24 or fd00::100/64", text);
  address.prefix = *prefix;
  return address;
}

std::size_t ServiceAddress::size() const {
  return family == AF_INET ? 4 : 16;
}

bool ServiceAddress::is_near(const std::byte* other) const {
  for (std::size_t i = 0; i < size(); ++i) {
    const std::size_t bits = std::clamp<std::size_t>(prefix, 8 * i, 8 * i + 8) - 8 * i;
    const auto mask = static_cast<std::byte>(0xff00 >> bits);
    if (((bytes[i] ^ other[i]) & mask) != std::byte{}) return false;
  }
  return true;
}

/// Connecting a UDP socket chooses a route and a source, and sends nothing.
std::optional<ServiceAddress> source_towards(const ServiceAddress& address) {
  const FileDescriptor probe(socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0));
  sockaddr_in end{};
  end.sin_family = AF_INET;
  end.sin_port = htons(1);
  std::memcpy(&end.sin_addr, address.bytes.data(), sizeof(end.sin_addr));
  socklen_t length = sizeof(end);
  auto* any = reinterpret_cast<sockaddr*>(&end);
  if (!probe || connect(probe.get(), any, length) != 0 || getsockname(probe.get(), any, &length) != 0)
    return std::nullopt;
  ServiceAddress source{.family = AF_INET, .prefix = 32};
  std::memcpy(source.bytes.data(), &end.sin_addr, sizeof(end.sin_addr));
  return source;
}

Result<bool> put_address(const ServiceAddress& address, const AddressPlace& place) {
  TRY(const int index, index_of(place.interface));
  NetlinkRequest request = address_request(RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, address, index);
  if (address.family == AF_INET6) {
    request.add(IFA_FLAGS, std::uint32_t{IFA_F_NODAD});
    request.add(IFA_CACHEINFO, ifa_cacheinfo{.ifa_prefered = 0, .ifa_valid = ~0U, .cstamp = 0, .tstamp = 0});
  }
  if (place.source) request.add(IFA_FLAGS, std::uint32_t{IFA_F_NOPREFIXROUTE});
  TRY(const int error, ask_kernel(request));
  if (error != 0 && error != EEXIST)
    return fail(error, "{}: cannot add the service's address: {}", place.interface, std::strerror(error));
  if (!place.source) return error == 0;
  NetlinkRequest route = route_request(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, address, index);
  route.add(RTA_PREFSRC, *place.source);
  TRY(const int routed, ask_kernel(route));
  if (routed != 0 && routed != EEXIST)
    return fail(routed, "{}: cannot add a route to the service's subnet: {}", place.interface, std::strerror(routed));
  return error == 0;
}

Result<> remove_address(const ServiceAddress& address, const std::string& interface) {
  TRY(const int index, index_of(interface));
  TRY(const int error, ask_kernel(address_request(RTM_DELADDR, 0, address, index)));
  // Most addresses have no route of their own.
  if (address.family == AF_INET) TRY_VOID(ask_kernel(route_request(RTM_DELROUTE, 0, address, index)));
  if (error != 0 && error != EADDRNOTAVAIL)
    return fail(error, "{}: cannot remove the service's address: {}", interface, std::strerror(error));
  return {};
}

Result<> announce_address(const ServiceAddress& address, const std::string& interface) {
  return address.family == AF_INET ? announce_by_arp(address, interface)
                                   : announce_by_advertisement(address, interface);
}

}  // namespace corral
