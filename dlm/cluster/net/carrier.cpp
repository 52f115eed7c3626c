#include "dlm/cluster/net/carrier.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <functional>
#include <mutex>
#include <optional>
#include <span>
#include <vector>

#include <linux/rtnetlink.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include "base/file_descriptor.h"
#include "dlm/cluster/net/address.h"

namespace corral::cluster {

namespace {
using NetlinkBytes = std::span<const char>;

template <class T>
T netlink_value(NetlinkBytes bytes) {
  T value{};
  std::copy_n(bytes.begin(), std::min(bytes.size(), sizeof(value)), reinterpret_cast<char*>(&value));
  return value;
}

NetlinkBytes skip_aligned(NetlinkBytes bytes, std::size_t length) {
  return bytes.subspan(std::min(bytes.size(), (length + 3) / 4 * 4));
}

/// Empty if there is no such attribute.
NetlinkBytes netlink_attribute(NetlinkBytes attributes, int type) {
  for (;;) {
    const auto head = netlink_value<rtattr>(attributes);
    if (head.rta_len < sizeof(head) || head.rta_len > attributes.size()) return {};
    if ((head.rta_type & NLA_TYPE_MASK) == type) return attributes.first(head.rta_len).subspan(sizeof(head));
    attributes = skip_aligned(attributes, head.rta_len);
  }
}

std::string netlink_text(NetlinkBytes bytes) {
  return {bytes.begin(), std::ranges::find(bytes, '\0')};
}

/// See rtnetlink(7). Returns false if the dump is incomplete or inconsistent.
template <class Head>
bool netlink_dump(std::uint16_t type, const std::function<void(const Head&, NetlinkBytes)>& visit) {
  const FileDescriptor netlink(socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE));
  struct {
    nlmsghdr header;
    Head any;
  } request{{sizeof(request), type, NLM_F_REQUEST | NLM_F_DUMP, 1, 0}, {}};
  if (!netlink || send(netlink.get(), &request, sizeof(request), 0) < 0) return false;
  std::vector<char> buffer(64 << 10);
  for (;;) {
    const ssize_t length = recv(netlink.get(), buffer.data(), buffer.size(), 0);
    if (length <= 0) return false;
    for (NetlinkBytes rest(buffer.data(), length); !rest.empty();) {
      const auto header = netlink_value<nlmsghdr>(rest);
      if (header.nlmsg_len < sizeof(header) || header.nlmsg_len > rest.size() || header.nlmsg_type == NLMSG_ERROR ||
          (header.nlmsg_flags & NLM_F_DUMP_INTR) != 0)
        return false;
      if (header.nlmsg_type == NLMSG_DONE) return true;
      const NetlinkBytes body = rest.first(header.nlmsg_len).subspan(sizeof(header));
      visit(netlink_value<Head>(body), skip_aligned(body, sizeof(Head)));
      rest = skip_aligned(rest, header.nlmsg_len);
    }
  }
}

std::optional<std::map<int, NetworkInterface>> list_interfaces() {
  constexpr unsigned kLowerUp = 1 << 16;  // IFF_LOWER_UP, which <net/if.h> lacks
  std::map<int, NetworkInterface> all;
  const bool is_whole = netlink_dump<ifinfomsg>(RTM_GETLINK, [&all](const ifinfomsg& link, NetlinkBytes attributes) {
    const auto find = [attributes](int type) { return netlink_attribute(attributes, type); };
    all[link.ifi_index] = {.name = netlink_text(find(IFLA_IFNAME)),
                           .kind = netlink_text(netlink_attribute(find(IFLA_LINKINFO), IFLA_INFO_KIND)),
                           .is_lower_up = (link.ifi_flags & kLowerUp) != 0,
                           .master = netlink_value<int>(find(IFLA_MASTER)),
                           .parent = find(IFLA_LINK_NETNSID).empty() ? netlink_value<int>(find(IFLA_LINK)) : 0};
  });
  return is_whole ? std::optional(std::move(all)) : std::nullopt;
}

std::map<Address, int> list_interface_addresses() {
  std::map<Address, int> all;
  netlink_dump<ifaddrmsg>(RTM_GETADDR, [&all](const ifaddrmsg& head, NetlinkBytes attributes) {
    const auto index = static_cast<int>(head.ifa_index);
    if (head.ifa_family == AF_INET)
      all[address_of(netlink_value<in_addr>(netlink_attribute(attributes, IFA_LOCAL)))] = index;
    if (head.ifa_family == AF_INET6)
      all[address_of(netlink_value<in6_addr>(netlink_attribute(attributes, IFA_ADDRESS)))] = index;
  });
  return all;
}

/// These are the names that container runtimes, libvirt and Proxmox's firewall give.
bool leads_to_guest(const NetworkInterface& port) {
  constexpr std::array kPrefixes{"veth", "tap", "vnet", "fwpr", "fwln"};
  return port.kind == "tun" ||
         std::ranges::any_of(kPrefixes, [&](const char* prefix) { return port.name.starts_with(prefix); });
}
}  // namespace

/// The kernel allows no cycle of upper and lower devices.
bool interface_has_carrier(const std::map<int, NetworkInterface>& interfaces, int index) {
  const auto found = interfaces.find(index);
  if (found == interfaces.end() || !found->second.is_lower_up) return false;
  const NetworkInterface& interface = found->second;
  if (interface.kind.ends_with("vlan") && interface.parent != 0)
    return interface_has_carrier(interfaces, interface.parent);
  if (interface.kind != "bridge") return true;
  bool has_uplink = false;
  for (const auto& [number, port] : interfaces) {
    if (port.master != index || leads_to_guest(port)) continue;
    if (interface_has_carrier(interfaces, number)) return true;
    has_uplink = true;
  }
  return !has_uplink;
}

struct CarrierWatch::Known {
  struct Local {
    int index = 0;  ///< kept, because a network manager may remove the address when the carrier is lost
    bool has_carrier = true;
  };

  void update() {
    const std::map<Address, int> indexes = list_interface_addresses();
    const auto interfaces = list_interfaces();
    const std::lock_guard lock(mutex);
    for (auto& [address, local] : locals) {
      if (const auto found = indexes.find(address); found != indexes.end()) local.index = found->second;
      local.has_carrier = !interfaces || local.index == 0 || interface_has_carrier(*interfaces, local.index);
    }
  }

  std::mutex mutex;
  std::map<Address, Local> locals;
};

CarrierWatch::CarrierWatch() : known_(std::make_shared<Known>()) {}

void CarrierWatch::check(const Address& local) {
  const std::lock_guard lock(known_->mutex);
  if (known_->locals.try_emplace(local).second || worker_.pending() == 0)
    worker_.post([known = known_] { known->update(); });
}

bool CarrierWatch::has_carrier(const Address& local) const {
  const std::lock_guard lock(known_->mutex);
  const auto found = known_->locals.find(local);
  return found == known_->locals.end() || found->second.has_carrier;
}

}  // namespace corral::cluster
