/// The state of a service as operators see it, and the reasons why it does not run or could not fail over. It is
/// derived from the definition and the nodes' reports alone, so it is the same on every node. No I/O.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "fs/control/reports/services.h"
#include "fs/services/placement.h"

namespace corral {

/// The arguments are those of Placement.
reports::ServiceState state_of_service(const std::string& name, const Result<Service>& service, std::uint64_t revision,
                                       const std::vector<ServiceNode>& nodes);

}  // namespace corral
