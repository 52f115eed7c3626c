/// Manages a volume's services on one node, for one incarnation.
///
/// The manager reads the definitions (service_definitions.h), has a runner for each (service_runner.h), and exchanges
/// reports with the other nodes (service_board.h). After any change it lets every runner act on the new situation. On a
/// mount that runs no services it only reports.
///
/// The definitions are read again when another node's report shows a change or that node is lost, and before each
/// start.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <stop_token>
#include <string>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/helper_threads.h"
#include "base/async/sync.h"
#include "base/log.h"
#include "fs/core/filesystem.h"
#include "fs/node/cluster_node.h"
#include "fs/services/service_alarms.h"
#include "fs/services/service_board.h"
#include "fs/services/service_runner.h"
#include "fs/services/service_state.h"

namespace corral {

class ServiceManager {
 public:
  struct Parts {
    EventLoop& loop;
    Filesystem& filesystem;
    ClusterNode& node;
    int listener;  ///< MountLife::listener()
    std::string directory;
    std::string refusal;  ///< why this mount runs no services, or nothing
    Logger log;
    /// For the operator's hooks.
    std::function<void(std::string event, std::string json)> on_event;
  };
  /// Starts at once. All parts must outlive this object.
  explicit ServiceManager(Parts parts, std::vector<InheritedService> inherited = {});
  ~ServiceManager();

  /// Kills every service, because the node is no longer a member.
  void lost();
  /// Stops every service, cleanly unless the node is lost, and returns when all have stopped. Call it only once.
  Task<void> end();

  /// True if no service is changing here, and no request is running.
  bool can_be_saved() const;
  std::vector<SavedService> save() const;

  /// The reply of `corral service list --json`. It waits for nothing.
  reports::ServiceList report() const;
  Task<Result<nlohmann::json>> answer(reports::ServiceRequest request, std::stop_token stop);

 private:
  Task<void> keep_time();
  Task<void> follow_definitions();
  Task<void> follow_files();
  Task<Result<>> find_stray_files();
  Task<void> follow_host();
  Task<void> read_host();
  Task<void> try_to_migrate();
  Task<void> sleep(Duration time);
  Task<void> supervise(std::shared_ptr<ServiceRunner> runner);
  void take_definitions();
  void reconsider();
  NodeReport own_report() const;
  std::vector<std::uint64_t> digests_of_others() const;
  bool uses_files() const;
  std::map<std::string, reports::ServiceState> states() const;
  std::vector<std::string> general_problems() const;
  void tell(const std::string& event, const std::string& service, const std::string& detail);

  // service_requests.cpp
  Task<Result<nlohmann::json>> answer_read();
  Task<Result<nlohmann::json>> answer_write(reports::ServiceRequest request);
  Task<Result<nlohmann::json>> answer_free(std::string name);
  Task<Result<nlohmann::json>> answer_logs(reports::ServiceRequest request);
  Task<ServiceBoard::Log> own_log(reports::ServiceRequest request);

  bool runs_services() const { return parts_.refusal.empty(); }
  Executor& executor() const { return parts_.loop.executor(); }

  Parts parts_;
  HelperThreads helpers_;
  Interruptions interruptions_;
  ServiceDefinitions definitions_;
  ServiceBoard board_;
  ServiceRunner::Host host_;
  ServiceAlarms alarms_;
  std::map<std::string, std::shared_ptr<ServiceRunner>> runners_;
  std::map<std::string, std::uint64_t> revisions_;  ///< of the definitions, because hashing them takes time
  std::optional<HostNetwork> network_;
  bool is_mounted_read_only_ = false;
  std::map<std::string, std::vector<std::string>> shared_addresses_;  ///< problems, by service
  std::string migration_trouble_;
  std::vector<std::string> stray_files_;            ///< definitions of release 0.1.0 that have missed the migration
  std::optional<std::uint64_t> no_stray_files_at_;  ///< the digest with which the last search has found none
  bool ending_ = false;
  Signal changed_;
  Gate requests_;
  Scope followers_;
  Scope supervisors_;  ///< one for each runner
};

}  // namespace corral
