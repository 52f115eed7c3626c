/// Finds services that would bring the same floating address up, perhaps on two hosts. Stopped services do not count,
/// so one service can replace another. No I/O.
#pragma once

#include <string>
#include <vector>

#include "fs/services/service.h"

namespace corral {

/// Describes each address that the service shares with another one.
std::vector<std::string> shared_addresses(const Service& service, const Services& all);

/// Fails with EADDRINUSE if storing the definition would add such an address. Those that an older release has accepted
/// prevent no other change.
Result<> check_no_new_shared_address(const Service& service, const Services& stored);

}  // namespace corral
