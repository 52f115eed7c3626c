/// The state of a service as operators see it, and the reasons why it does not run or could not fail over. It is
/// derived from the definition and the nodes' reports alone, so it is the same on every node. No I/O.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "fs/services/placement.h"

namespace corral {

struct ServiceState {
  struct Readiness {
    std::string node;
    std::string obstacle;  ///< empty if the node is ready
  };
  std::string state;        ///< starting, running, stopping, stopped, waiting, unknown or damaged
  std::string node{};       ///< where it runs
  bool is_current = false;  ///< the instance uses this definition, and is not about to move
  std::vector<std::string> standby{};
  std::vector<Readiness> nodes{};
  std::vector<std::string> problems{};

  /// The arguments are those of Placement.
  static ServiceState of(const std::string& name, const Result<Service>& service, std::uint64_t revision,
                         const std::vector<ServiceNode>& nodes);
};

}  // namespace corral
