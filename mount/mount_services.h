/// The services of a mount, over all its lives: ServiceKeeper looks after them within one.
///
/// They begin when a life serves, and have ended before it does. An administrator's unmounting has them end first, for
/// they may use the volume; where it comes to nothing they begin again.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include <nlohmann/json_fwd.hpp>

#include "base/event_loop.h"
#include "base/log.h"
#include "base/sync.h"
#include "mount/mount_arguments.h"
#include "mount/mount_life.h"
#include "services/service_keeper.h"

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
  /// All parts outlive it.
  explicit MountServices(Parts parts);
  ~MountServices();

  /// From now on this life serves, until it is lost.
  void attach(MountLife& life);
  /// The life was lost: services are killed, and none begins before another life serves.
  void lost();
  /// They run, unless no life serves.
  void begin();
  /// The mount is about to end.
  void begin_no_more();
  /// Returns when no process of theirs is left on this node.
  Task<void> end();
  /// False where there is nothing that end() would wait for.
  bool begun() const { return keeper_ != nullptr; }

  /// With "leave", before an unmounting, returns when they have ended; with "stay", when that was refused, has them
  /// begin again. Then ServiceKeeper::report(). EOPNOTSUPP without -o services, EAGAIN while none run.
  Task<Result<nlohmann::json>> answer(nlohmann::json request);
  /// "services" of the mount's status.
  void add_to(nlohmann::json& status) const;

 private:
  Task<void> begin_unless_unmounted(std::uint64_t unmounting);

  Parts parts_;
  MountLife* life_ = nullptr;  ///< that serves, where its services can run
  std::unique_ptr<ServiceKeeper> keeper_;
  Mutex ending_;
  std::uint64_t unmountings_ = 0;  ///< how often they have ended for one
  Event mount_ends_;
  Scope unmounting_;
};

}  // namespace corral
