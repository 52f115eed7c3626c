/// Decides where a service should run, and describes its state. Every node applies these rules to the same reports
/// (service_board.h), so all choose the same node and show the same state. No I/O.
///
/// Nodes can disagree while reports are in flight. That only delays a start, because the service's lock decides who
/// may run it (service_lock.h).
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "base/json_struct.h"
#include "fs/services/service.h"

namespace corral {

/// What a node says about one service.
struct ServiceReport {
  std::uint64_t revision = 0;  ///< of the definition that the node has read
  std::string state{};         ///< "starting", "running" or "stopping" while the node holds the lock
  std::string doubt{};         ///< why the service would probably not work there; such a node is the last resort
  std::string pause{};         ///< the failure after which the node is backing off
  bool yields = false;         ///< the service was ordered to move away from there
  bool operator==(const ServiceReport&) const = default;
};
JSON_KEYS(ServiceReport, revision, state, doubt, pause, yields)

struct NodeReport {
  std::string refusal{};          ///< why the node starts no service
  std::uint64_t definitions = 0;  ///< ServiceDefinitions::digest()
  std::map<std::string, ServiceReport> services{};
  bool operator==(const NodeReport&) const = default;
};
JSON_KEYS(NodeReport, refusal, definitions, services)

struct ServiceNode {
  std::string name;
  NodeReport report{};
  bool is_lost = false;  ///< it is unreachable or dead, and the report is its last
};

/// One service among the nodes, which are in the order of their slots.
class Placement {
 public:
  /// The arguments must outlive this object.
  Placement(const Service& service, std::uint64_t revision, const std::vector<ServiceNode>& nodes);

  /// The node that runs the service, or that did when it was lost. Null if there is none.
  const ServiceNode* holder() const;
  /// The node that should start the service now. Null while it runs, or if no node can.
  const ServiceNode* chosen() const;
  /// The nodes that are ready and do not run the service, best first.
  std::vector<const ServiceNode*> standby() const;
  /// Why the node is not ready, or nothing.
  std::string obstacle(const ServiceNode& node) const;
  /// Whether every node that could run the service has reported on this revision.
  bool all_have_read() const;
  /// The node's report on the service, which may be about another revision.
  const ServiceReport& report_of(const ServiceNode& node) const;

 private:
  bool takes_part(const ServiceNode& node) const;
  std::size_t preference(const std::string& name) const;

  const Service& service_;
  std::uint64_t revision_;
  const std::vector<ServiceNode>& nodes_;
};

}  // namespace corral
