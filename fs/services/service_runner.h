/// Runs one service on this node whenever the node is chosen for it (placement.h).
///
/// The runner takes the service's lock, starts a guard (guard_process.h), and keeps the lock until no process of the
/// service is left. Only the chosen node asks for the lock, so standby nodes wait for nothing.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/log.h"
#include "fs/node/rejoin_pace.h"
#include "fs/services/host_network.h"
#include "fs/services/interruptions.h"
#include "fs/services/placement.h"
#include "fs/services/service_definitions.h"
#include "fs/services/service_guard.h"
#include "fs/services/service_lock.h"

namespace corral {

/// A service that was running before an upgrade.
struct InheritedService {
  SavedService saved;
  Service service;
  std::unique_ptr<ServiceGuard> guard;
};

class ServiceRunner {
 public:
  /// What all runners of a node share. It must outlive them.
  struct Host {
    EventLoop& loop;
    ClusterNode& node;
    ServiceDefinitions& definitions;
    int listener;           ///< see guard_process.h
    std::string directory;  ///< the mount point
    std::string name;       ///< of this node
    std::string volume_uuid;
    Logger log;
    /// The runner's report has changed. The owner calls steer() before this returns.
    std::function<void()> changed;
    std::function<void(const std::string& event, const std::string& service, const std::string& detail)> tell;
  };
  ServiceRunner(const Host& host, std::string name);

  /// Call this before supervise().
  void inherit(InheritedService inherited);
  /// True unless the service is about to start here, or is stopping.
  bool can_be_saved() const { return !holds_ || (instance_ && !instance_->stops && !guard_->end()); }
  /// The service runs here.
  SavedService save() const;

  /// Returns after end() or after the definition is removed, when no process of the service is left.
  Task<void> supervise();
  bool has_ended() const { return has_ended_; }

  /// Takes the latest definition, which is null if it was removed.
  void define(const Result<Service>* service, std::uint64_t revision);
  void see_host(const HostNetwork& network, bool is_mounted_read_only);
  /// Starts, stops or moves the service as the nodes' reports require. It never waits.
  void steer(const std::vector<ServiceNode>& nodes);
  /// Extends the guard's deadline, and tells it whether a freeze blocks the service's writes.
  void allow_until(Time until, bool frozen);
  /// Stops the service for good, and kills it if `at_once`.
  void end(bool at_once);

  ServiceReport report() const;
  /// The last failure on this node.
  const std::string& failure() const { return failure_; }
  bool runs_here() const { return guard_ != nullptr; }

 private:
  /// The instance that runs here.
  struct Instance {
    Service service;
    std::uint64_t moves;   ///< Service::moves, as far as the orders are dealt with
    bool has_run = false;  ///< it has passed its first check
    bool stops = false;
    bool restarts = false;  ///< it stops only to start here again
  };

  Task<bool> take_lock();
  Task<bool> confirm();
  bool start();
  Task<void> run();
  Task<void> clean_up();
  Task<bool> end_left_over();
  Result<std::unique_ptr<ServiceGuard>> start_guard(const Service& service, bool only_to_end);
  void steer_instance(const Placement& placement);
  bool has_to_move(const Placement& placement);
  void note_failure(const std::string& reason, Duration ran, bool at_start);
  bool is_wanted() const { return !ending_ && service_ && service_->enabled; }
  std::string doubt() const;
  Time now() const { return host_.loop.executor().now(); }

  const Host& host_;
  std::string name_;
  std::optional<Service> service_;  ///< the last usable definition; none after its removal
  std::uint64_t revision_ = 0;
  bool is_defined_ = true;
  bool is_refused_ = false;
  bool ending_ = false;
  bool has_ended_ = false;

  std::unique_ptr<dlm::Lock> lock_;
  bool is_chosen_ = false;
  bool holds_ = false;   ///< the lock is held in order to run the service
  bool yields_ = false;  ///< see ServiceReport
  std::unique_ptr<ServiceGuard> guard_;
  std::optional<Instance> instance_;

  std::string obstacle_;  ///< HostNetwork::obstacle_for()
  Time obstacle_since_{};
  std::string failure_;
  bool failed_at_start_ = false;
  bool has_strays_ = false;  ///< the guard was killed, and the service's processes cannot be found
  Time paused_until_{};
  RejoinPace pace_;

  Interruptions interruptions_;
  Signal steered_;
};

}  // namespace corral
