/// What the drivers tell the monitor (monitor/monitor.h).
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "base/json_struct.h"

namespace corral::csi {

/// Storage classes and persistent volumes store this name, so it can never change.
constexpr const char* kDriverName = "corral.csi";

/// Each node serves these by HTTP, without authentication. So they name no device and no file.
struct VolumeReport {
  bool usable = false;
  /// The fields of volumes.json that the mount does not have yet. It is absent if the mount does not reply.
  std::optional<std::vector<std::string>> changed{};
};
JSON_KEYS(VolumeReport, usable, changed)

struct NodeReport {
  std::map<std::string, VolumeReport> volumes{};
};
JSON_KEYS(NodeReport, volumes)
constexpr const char* kNodeReportPath = "/volumes";

/// The others go to the driver of the monitor's node, in the protocol of fs/control/control_socket.h.
constexpr const char* kMonitorSocket = "monitor.sock";

struct MonitorRequest {
  std::string command{};                            ///< capacity, evictable, evict or evicted
  std::map<std::string, std::string> parameters{};  ///< of a storage class, for capacity
  std::string volume{};
  std::string node{};
  std::vector<std::string> pods{};  ///< by UID
};
JSON_KEYS(MonitorRequest, command, parameters, volume, node, pods)

struct MonitorReply {
  std::int64_t available_bytes = 0;
  std::int64_t largest_claim_bytes = 0;
  std::vector<std::string> pods{};  ///< for evicted
};
JSON_KEYS(MonitorReply, available_bytes, largest_claim_bytes, pods)

}  // namespace corral::csi
