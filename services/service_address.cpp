#include "services/service_address.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>

#include <arpa/inet.h>
#include <ifaddrs.h>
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

/// An rtnetlink(7) request for one address of an interface.
struct AddressRequest {
  nlmsghdr head{};
  ifaddrmsg message{};
  std::array<std::byte, 64> attributes{};

  AddressRequest(std::uint16_t type, std::uint16_t flags, const ServiceAddress& address, int index) {
    head = {.nlmsg_len = NLMSG_LENGTH(sizeof(message)),
            .nlmsg_type = type,
            .nlmsg_flags = static_cast<std::uint16_t>(NLM_F_REQUEST | NLM_F_ACK | flags),
            .nlmsg_seq = 1,
            .nlmsg_pid = 0};
    message = {.ifa_family = static_cast<std::uint8_t>(address.family),
               .ifa_prefixlen = address.prefix,
               .ifa_flags = static_cast<std::uint8_t>(address.family == AF_INET6 ? IFA_F_NODAD : 0),
               .ifa_scope = RT_SCOPE_UNIVERSE,
               .ifa_index = static_cast<std::uint32_t>(index)};
    add(IFA_LOCAL, address);
    add(IFA_ADDRESS, address);
  }

 private:
  void add(std::uint16_t type, const ServiceAddress& address) {
    const rtattr attribute{.rta_len = static_cast<std::uint16_t>(RTA_LENGTH(address.size())), .rta_type = type};
    std::byte* at = attributes.data() + (head.nlmsg_len - NLMSG_LENGTH(sizeof(message)));
    std::memcpy(at, &attribute, sizeof(attribute));
    std::memcpy(at + RTA_LENGTH(0), address.bytes.data(), address.size());
    head.nlmsg_len += RTA_ALIGN(attribute.rta_len);
  }
};

/// Returns the kernel's reply: 0 or an errno.
Result<int> ask_kernel(const AddressRequest& request) {
  TRY(const FileDescriptor socket, open_socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE));
  if (send(socket.get(), &request, request.head.nlmsg_len, 0) < 0)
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

Result<std::string> interface_near(const ServiceAddress& address) {
  ifaddrs* list = nullptr;
  if (getifaddrs(&list) != 0) return fail(errno, "cannot list this host's addresses: {}", std::strerror(errno));
  std::string found;
  for (const ifaddrs* one = list; one != nullptr && found.empty(); one = one->ifa_next) {
    if (one->ifa_addr == nullptr || one->ifa_addr->sa_family != address.family || (one->ifa_flags & IFF_UP) == 0)
      continue;
    const void* bytes = address.family == AF_INET
                            ? static_cast<const void*>(&reinterpret_cast<const sockaddr_in*>(one->ifa_addr)->sin_addr)
                            : &reinterpret_cast<const sockaddr_in6*>(one->ifa_addr)->sin6_addr;
    if (address.is_near(static_cast<const std::byte*>(bytes))) found = one->ifa_name;
  }
  freeifaddrs(list);
  if (found.empty())
    return fail(ENODEV, "no interface of this host has an address in the service's subnet: specify one (--interface)");
  return found;
}

Result<bool> put_address(const ServiceAddress& address, const std::string& interface) {
  TRY(const int index, index_of(interface));
  TRY(const int error, ask_kernel(AddressRequest(RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, address, index)));
  if (error != 0 && error != EEXIST)
    return fail(error, "{}: cannot add the service's address: {}", interface, std::strerror(error));
  return error == 0;
}

Result<> remove_address(const ServiceAddress& address, const std::string& interface) {
  TRY(const int index, index_of(interface));
  TRY(const int error, ask_kernel(AddressRequest(RTM_DELADDR, 0, address, index)));
  if (error != 0 && error != EADDRNOTAVAIL)
    return fail(error, "{}: cannot remove the service's address: {}", interface, std::strerror(error));
  return {};
}

Result<> announce_address(const ServiceAddress& address, const std::string& interface) {
  return address.family == AF_INET ? announce_by_arp(address, interface)
                                   : announce_by_advertisement(address, interface);
}

}  // namespace corral
