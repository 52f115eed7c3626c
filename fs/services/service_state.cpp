#include "fs/services/service_state.h"

#include <fmt/ranges.h>

namespace corral {

using reports::ServiceState;

namespace {
std::string describe_obstacles(const ServiceState& state) {
  std::vector<std::string> reasons;
  for (const reports::Readiness& one : state.nodes)
    if (one.name != state.node && !one.ready) reasons.push_back(fmt::format("node {}: {}", one.name, one.reason));
  return reasons.empty() ? "the cluster has no other node" : fmt::format("{}", fmt::join(reasons, "; "));
}

void add_holder(ServiceState& state, const ServiceNode& holder, const ServiceReport& report, std::uint64_t revision) {
  state.node = holder.name;
  state.state = holder.is_lost ? "unknown" : report.state;
  state.current = !holder.is_lost && report.revision == revision && !report.yields && report.state != "stopping";
  if (holder.is_lost) {
    state.problems.push_back(fmt::format(
        "its node {} is unreachable, and no other may start it before that node is recovered", holder.name));
  } else if (!report.doubt.empty()) {
    state.problems.push_back(fmt::format("on its node {}: {}", holder.name, report.doubt));
  }
}
}  // namespace

ServiceState state_of_service(const std::string& name, const Result<Service>& service, std::uint64_t revision,
                              const std::vector<ServiceNode>& nodes) {
  Service unusable;
  unusable.name = name;
  const Placement placement(service ? *service : unusable, revision, nodes);
  const bool enabled = service && service->enabled;
  ServiceState state{.state = enabled ? "waiting" : "stopped"};
  const ServiceNode* holder = placement.holder();
  if (holder != nullptr) add_holder(state, *holder, placement.report_of(*holder), revision);
  if (!service) {
    state.state = "damaged";
    state.problems.push_back("its definition is refused: " + service.error().describe());
    return state;
  }
  for (const ServiceNode& node : nodes) {
    const std::string obstacle = placement.obstacle(node);
    state.nodes.push_back({.name = node.name, .ready = obstacle.empty(), .reason = obstacle});
  }
  for (const ServiceNode* node : placement.standby())
    state.standby.push_back(node->name);
  if (!enabled) return state;
  if (holder == nullptr) {
    state.problems.push_back(state.standby.empty()
                                 ? "it is not running: " + describe_obstacles(state)
                                 : fmt::format("it is not running yet: node {} is next", state.standby.front()));
  } else if (state.standby.empty()) {
    state.problems.push_back("no other node can take it over: " + describe_obstacles(state));
  }
  return state;
}

}  // namespace corral
