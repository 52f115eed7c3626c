#include "fs/services/shared_addresses.h"

#include <algorithm>

#include "fs/services/service_address.h"

namespace corral {

std::vector<std::string> shared_addresses(const Service& service, const Services& all) {
  std::vector<std::string> shared;
  if (!service.enabled) return shared;
  for (const std::string& text : service.addresses) {
    const auto is_same = [own = ServiceAddress::parse(text)](const std::string& other_text) {
      const Result<ServiceAddress> other = ServiceAddress::parse(other_text);
      return own && other && own->is(*other);
    };
    for (const auto& [name, other] : all)
      if (name != service.name && other && other->enabled && std::ranges::any_of(other->addresses, is_same))
        shared.push_back(fmt::format("service {} has the address {} too: stop that service, or change the address",
                                     name, text.substr(0, text.find('/'))));
  }
  return shared;
}

Result<> check_no_new_shared_address(const Service& service, const Services& stored) {
  std::vector<std::string> before;
  if (const auto old = stored.find(service.name); old != stored.end() && old->second)
    before = shared_addresses(*old->second, stored);
  for (const std::string& shared : shared_addresses(service, stored))
    if (std::ranges::count(before, shared) == 0) return fail(EADDRINUSE, "service {}: {}", service.name, shared);
  return {};
}

}  // namespace corral
