#include "fs/node/host_addresses.h"

#include <arpa/inet.h>

#include "dlm/cluster/net/address.h"
#include "test/support/catch.h"

using namespace corral;

namespace {

InterfaceAddress on_interface(const std::string& interface, const char* text, std::size_t prefix_bytes = 3) {
  in_addr address{};
  REQUIRE(inet_pton(AF_INET, text, &address) == 1);
  InterfaceAddress one{.interface = interface, .address = cluster::address_of(address)};
  std::fill_n(one.netmask.begin(), 12 + prefix_bytes, 0xFF);
  return one;
}

/// Six addresses like this one, each in its own subnet.
std::vector<InterfaceAddress> several(const InterfaceAddress& model) {
  std::vector<InterfaceAddress> all(6, model);
  for (std::size_t i = 0; i < all.size(); ++i)
    all[i].address[13] += static_cast<std::uint8_t>(i);
  return all;
}

std::string first_choice(const std::vector<InterfaceAddress>& candidates) {
  const auto chosen = choose_addresses(candidates);
  REQUIRE(chosen.size() == std::min(candidates.size(), cluster::kMostAddresses));
  return cluster::describe_address(chosen.front());
}

}  // namespace

TEST_CASE("addresses that fit into a slot keep their order") {
  CHECK(first_choice({on_interface("eth0", "10.0.0.1"), on_interface("eth1", "192.168.1.5")}) == "10.0.0.1");
}

TEST_CASE("the address of the real interface is published, however many others come first") {
  InterfaceAddress unplugged = on_interface("eth3", "10.3.0.7");
  unplugged.has_carrier = false;
  for (const InterfaceAddress& other :
       {on_interface("docker0", "172.17.0.9", 2), on_interface("br-0123456789ab", "172.18.0.9", 2),
        on_interface("br0", "192.168.122.1"), on_interface("eth0", "10.96.0.10", 4), unplugged}) {
    INFO(other.interface);
    std::vector<InterfaceAddress> candidates = several(other);
    candidates.push_back(on_interface("br-mgmt", "10.0.0.11"));
    CHECK(first_choice(candidates) == "10.0.0.11");
  }
  std::vector<InterfaceAddress> gateways = several(on_interface("virbr0", "192.168.122.1"));
  gateways.push_back(on_interface("bond0", "10.0.0.1"));
  CHECK(first_choice(gateways) == "10.0.0.1");
}

TEST_CASE("a new address displaces no published one") {
  std::vector<InterfaceAddress> candidates = several(on_interface("eth0", "10.0.0.5"));
  const std::vector<cluster::Address> published = choose_addresses(candidates);
  candidates.insert(candidates.begin(), on_interface("eth1", "192.168.1.5"));
  CHECK(choose_addresses(candidates, published) == published);
  candidates.erase(candidates.begin() + 1);
  CHECK(choose_addresses(candidates, published).back() == candidates.front().address);
}
