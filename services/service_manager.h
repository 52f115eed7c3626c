/// Manages a volume's services on one node, for one incarnation.
///
/// Every node that runs services waits for the lock of each enabled service. The node that gets it and need not yield
/// (placement.h) starts the service under a guard (guard_process.h), and keeps the lock until no service process is
/// left. If the node dies, the lock goes to the next waiter, and the guard ensures that the service has stopped by
/// then.
///
/// The definitions are reread every second, and on look_now().
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>

#include <nlohmann/json_fwd.hpp>

#include "base/event_loop.h"
#include "base/log.h"
#include "base/sync.h"
#include "fs/filesystem.h"
#include "node/cluster_node.h"
#include "node/rejoin_pace.h"
#include "services/placement.h"
#include "services/service_files.h"
#include "services/service_guard.h"

namespace corral {

class ServiceManager {
 public:
  struct Parts {
    EventLoop& loop;
    Filesystem& filesystem;
    ClusterNode& node;
    int listener;  ///< MountLife::listener()
    std::string directory;
    Logger log;
    /// For the operator's hooks.
    std::function<void(std::string event, std::string json)> on_event;
  };
  /// Starts at once. All parts must outlive this object.
  explicit ServiceManager(Parts parts);
  ~ServiceManager();

  /// Kills every service, because the node is no longer a member.
  void lost();
  /// Stops every service, cleanly unless the node is lost, and returns when all have stopped. Call it only once.
  Task<void> end();
  void look_now() { look_.notify_all(); }
  /// "services" has each service's name, its node ("" for none), whether that is this node, its state, why it cannot
  /// run here, and whether it is enabled. "living" lists the cluster's nodes. "trouble" says why the definitions are
  /// unreadable.
  nlohmann::json report() const;

 private:
  struct Kept {
    std::string name;
    ServiceFile file{.service = fail(ENOENT)};
    bool there = true;  ///< its definition exists
    std::unique_ptr<ServiceGuard> guard{};
    LockWaiter* waiting = nullptr;
    std::string runs_on{};        ///< name of the node
    std::string trouble{};        ///< why it cannot run here
    Time wanted_since{};          ///< or since its last move to a named node
    std::uint64_t starts = 0;     ///< Service::starts at its last failure here
    std::optional<Time> again{};  ///< when this node may retry after a failure
    RejoinPace pace{};
    YieldPolicy yield_policy{};
  };
  using KeptService = std::shared_ptr<Kept>;

  Task<void> poll_definitions();
  void take_in(std::map<std::string, ServiceFile> files);
  void take_in(Kept& service, ServiceFile file);
  Task<void> find_where_they_run();
  Task<void> renew();
  Task<void> supervise(KeptService service);
  bool preferred_nodes_may_join(const Kept& service) const;
  Task<void> wait_for_preferred_nodes(KeptService service);
  Task<void> wait_until_wanted(KeptService service);
  Task<bool> take_lock(KeptService service);
  Task<void> release_lock(BlockNo lock);
  Task<void> run(KeptService service);
  Task<void> outlast(KeptService service, Service started);
  Result<std::unique_ptr<ServiceGuard>> start_guard(const Service& service, bool only_to_end);
  Task<void> clean_up(KeptService service, Service started);
  Task<bool> end_left_over(KeptService service, Service started);
  void note_failure(Kept& service, const std::string& reason, Duration ran);
  bool is_wanted(const Kept& service) const;
  bool may_wait(const Kept& service) const;
  void tell(const std::string& event, const std::string& service, const std::string& detail);
  Time now() const { return parts_.loop.executor().now(); }
  std::string name_of(Member member) const;
  std::set<std::string> living() const;

  Parts parts_;
  std::string own_name_;
  std::map<std::string, KeptService> services_;
  std::string trouble_;  ///< why the definitions are unreadable
  bool ending_ = false;
  Signal look_;
  Signal changed_;
  Scope readers_;
  Scope supervisors_;  ///< one for each service
};

}  // namespace corral
