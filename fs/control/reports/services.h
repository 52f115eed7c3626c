/// The command "services" and its replies.
#pragma once

#include <set>

#include "base/json_struct.h"

namespace corral::reports {

/// At most one action is set. The reply is a ServiceList unless its comment names another.
struct ServiceRequest {
  std::string command = "services";
  std::optional<bool> leave{};         ///< stops the services before an unmount, with an empty reply
  std::optional<bool> stay{};          ///< the unmount has failed
  std::optional<bool> repair{};        ///< makes a damaged store usable
  std::optional<bool> read{};          ///< StoredServices
  std::optional<std::string> write{};  ///< ServiceWritten. Replaces this service's `revision` by `text`, or removes it.
  std::optional<std::string> free{};   ///< ServiceLock
  std::optional<std::string> logs{};   ///< ServiceLogs, with the last `lines` of each node that are later than `after`
  std::optional<std::string> text{};
  std::optional<std::uint64_t> revision{};
  std::optional<std::uint64_t> lines{};
  std::optional<std::map<std::string, std::uint64_t>> after{};  ///< microseconds, by node
};
JSON_KEYS(ServiceRequest, command, leave, stay, repair, read, write, free, logs, text, revision, lines, after)

struct Readiness {
  std::string name{};  ///< of the node
  bool ready = false;
  std::string reason{};  ///< why not
};
JSON_KEYS(Readiness, name, ready, reason)

/// The same on every node.
struct ServiceState {
  std::string state{};   ///< starting, running, stopping, stopped, waiting, unknown or damaged
  std::string node{};    ///< where it runs
  bool current = false;  ///< the instance uses this definition, and is not about to move
  std::vector<std::string> standby{};
  std::vector<Readiness> nodes{};
  std::vector<std::string> problems{};
};
JSON_KEYS(ServiceState, state, node, current, standby, nodes, problems)

struct ServiceStatus {
  Flat<ServiceState> shared{};
  std::string name{};
  bool enabled = false;
  bool here = false;
  std::string trouble{};
};
JSON_KEYS(ServiceStatus, shared, name, enabled, here, trouble)

struct ServiceList {
  std::vector<ServiceStatus> services{};
  std::set<std::string> living{};
  std::string trouble{};
  std::vector<std::string> problems{};
  bool runs_services = false;
  std::string store{};
};
JSON_KEYS(ServiceList, services, living, trouble, problems, runs_services, store)

struct StoredService {
  std::uint64_t revision = 0;
  std::optional<std::string> text{};
  std::optional<std::string> refused{};  ///< why there is no text
};
JSON_KEYS(StoredService, revision, text, refused)

struct StoredServices {
  std::string store{};
  bool runs_services = false;
  std::optional<std::string> migration_trouble{};  ///< absent before release 0.4.0
  std::map<std::string, StoredService> definitions{};
};
JSON_KEYS(StoredServices, store, runs_services, migration_trouble, definitions)

struct ServiceWritten {
  bool done = false;  ///< false if the revision was no longer current
};
JSON_KEYS(ServiceWritten, done)

struct ServiceLock {
  bool free = false;  ///< no node runs the service, and none can start an earlier definition
};
JSON_KEYS(ServiceLock, free)

struct ServiceLogLine {
  std::uint64_t time_us = 0;  ///< since 1970
  std::string text{};
};
JSON_KEYS(ServiceLogLine, time_us, text)

struct ServiceLogs {
  std::map<std::string, std::vector<ServiceLogLine>> logs{};  ///< by node
  std::vector<std::string> unreachable{};
};
JSON_KEYS(ServiceLogs, logs, unreachable)

}  // namespace corral::reports
