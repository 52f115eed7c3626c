/// A mount's services across its incarnations. ServiceManager manages them within one.
///
/// Services start when an incarnation serves, and stop before it ends. They are also stopped before an administrator's
/// unmount, because they may be using the volume, and restart if the unmount fails. A cluster mount without
/// -o services has a manager too, which only reports.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <stop_token>
#include <string>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/log.h"
#include "fs/control/reports/status.h"
#include "fs/mount/incarnation/mount_life.h"
#include "fs/mount/options/mount_arguments.h"
#include "fs/services/service_manager.h"

namespace corral {

class MountServices {
 public:
  struct Parts {
    EventLoop& loop;
    const MountArguments& arguments;
    Logger log;
    /// For the operator's hooks.
    std::function<void(std::string event, std::string json)> on_event;
  };
  /// All parts must outlive this object.
  explicit MountServices(Parts parts);
  ~MountServices();

  /// Attaches the incarnation that serves from now on.
  void attach(MountLife& incarnation);
  /// Kills the services after a loss of membership. None starts before the next incarnation serves.
  void lost();
  /// Starts the services if an incarnation is serving.
  void begin();
  /// The mount is about to end.
  void begin_no_more();
  /// Returns when no service process is left on this node.
  Task<void> end();
  /// False if end() would have nothing to wait for.
  bool begun() const { return manager_ != nullptr && refusal().empty(); }

  // Upgrades.

  bool is_idle() const { return !ending_.locked() && (!manager_ || manager_->can_be_saved()); }
  std::vector<SavedService> save() const { return manager_ ? manager_->save() : std::vector<SavedService>(); }
  /// Takes over a running service, which attach() passes on to its manager.
  Result<> inherit(const SavedService& saved, FileDescriptor connection);
  /// Extends their guards' deadlines until then. It never returns.
  Task<void> keep_inherited_alive(MountLife& incarnation);

  /// "leave" stops the services before an unmount, and waits for them. "stay" restarts them after a refused unmount.
  /// Other requests go to ServiceManager::answer(). Fails with EOPNOTSUPP for a change without -o services, and with
  /// EAGAIN while services are stopped.
  Task<Result<nlohmann::json>> answer(nlohmann::json sent, std::stop_token stop);
  void add_to(reports::Status& status) const;

 private:
  /// Why this mount runs no services, or nothing.
  std::string refusal() const;
  Task<void> begin_unless_unmounted(std::uint64_t unmounting);

  Parts parts_;
  MountLife* incarnation_ = nullptr;  ///< the current incarnation, if it is a cluster's
  std::unique_ptr<ServiceManager> manager_;
  std::vector<InheritedService> inherited_;
  Mutex ending_;
  std::uint64_t unmountings_ = 0;  ///< how often they were stopped for an unmount
  Event mount_ends_;
  Scope unmounting_;
};

}  // namespace corral
