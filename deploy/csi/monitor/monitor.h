/// `corral-csi monitor` tells Kubernetes what the drivers know. It has the API token that the privileged drivers lack.
///
/// All that it does can be repeated, so its replicas elect no leader, and none waits for the lease of a dead one.
#pragma once

#include <span>
#include <string>
#include <vector>

#include "deploy/csi/monitor/mirror.h"
#include "deploy/csi/monitor_messages.h"

namespace corral::csi {

/// What the jobs share. It is never destroyed.
struct Monitor {
  const KubeApi& api;
  Logger log;
  std::vector<std::string> volumes;
  std::string socket;  ///< of this node's driver
  Mirror nodes;

  Result<MonitorReply> ask_driver(const MonitorRequest& request) const;
  /// Creates or refreshes the warning with this name. `subject` is an ObjectReference.
  Result<> warn(const std::string& name, const nlohmann::json& subject, const char* reason,
                const std::string& message) const;
  /// Removes a warning about a node.
  Result<> withdraw_warning(const std::string& name) const;
};

/// A node has this label while it cannot use the volume.
std::string unreachable_label(const std::string& volume);
/// For a node selector or a label selector: the nodes without that label.
nlohmann::json reachable_nodes(const std::string& volume);
/// The volume of a PersistentVolume of this driver, or empty.
std::string volume_of(const nlohmann::json& persistent_volume);

// These start threads that run until the process exits.
/// Keeps new pods off the nodes that cannot use their volume, and warns of changes that need a new mount.
void start_placement(const Monitor& monitor);
/// Publishes a CSIStorageCapacity for each storage class.
void start_capacities(const Monitor& monitor);
/// Deletes the pods of nodes that are both NotReady and fenced.
void start_failover(const Monitor& monitor);

Result<> run_monitor(std::span<const std::string> arguments);

}  // namespace corral::csi
