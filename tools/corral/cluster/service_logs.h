/// corral service logs: collects a service's output from all nodes, and prints it in the order of time.
#pragma once

#include <cstdint>
#include <string>

#include "tools/corral/cluster/service_client.h"

namespace corral {

struct LogsWanted {
  std::uint32_t lines = 100;
  bool follow = false;  ///< keep printing new lines
  bool as_json = false;
};

Result<> print_service_logs(const ServiceClient& client, const std::string& name, const LogsWanted& wanted);

}  // namespace corral
