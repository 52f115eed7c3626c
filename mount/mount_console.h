/// What an operator sees of a mount, and can ask of it, over all its lives:
///
///     control socket    answers questions, and takes commands (mount_report.h, mount_commands.h)
///     metrics endpoint  with -o metrics: the same figures for a monitoring
///     hooks, history    what happens to the node and its cluster, when it happens and later
///     log               names processes that have waited for long
///
/// Between two lives it says why there is none, and the command "absence" gives that as data. A mount that cannot be
/// asked is better than none, so a socket that cannot be opened is only a line in the log.
#pragma once

#include <memory>
#include <stop_token>
#include <string>
#include <vector>

#include <nlohmann/json_fwd.hpp>

#include "base/event_loop.h"
#include "base/log.h"
#include "base/sync.h"
#include "control/control_socket.h"
#include "control/metrics_endpoint.h"
#include "fuse/front.h"
#include "mount/event_history.h"
#include "mount/event_hooks.h"
#include "mount/kernel_mount.h"
#include "mount/mapped_files.h"
#include "mount/mount_arguments.h"
#include "mount/mount_commands.h"
#include "mount/mount_life.h"
#include "mount/mount_report.h"
#include "mount/mount_services.h"

namespace corral {

class MountConsole {
 public:
  struct Parts {
    EventLoop& loop;
    const MountArguments& arguments;
    MappedFiles& maps;
    MountServices& services;
    Logger log;
  };
  /// All parts outlive it.
  explicit MountConsole(Parts parts);
  ~MountConsole();

  /// The mount is usable: it can be asked from now on.
  void open(KernelMount::DeviceNumber mount);
  /// The life that serves from now on.
  void attach(MountLife& life, Front& front);
  /// That life is about to end: nothing is told of it any more. Returns when no command works on its volume.
  Task<void> detach();
  /// Why no life serves.
  void explain(std::string why) { why_none_ = std::move(why); }
  /// What a life that has ended knew of its links: it is told until the next one serves.
  void note_poor_links(std::vector<cluster::PoorLink> links) { poor_links_ = std::move(links); }

  /// What concerns operators: NodeEvents' on_event and on_sight, and the like.
  void tell_event(std::string event, std::string json);
  void note_sight(const std::string& json);

  /// The mount is about to end. Commands that are under way are still answered.
  void begin_to_close();
  void close();
  /// Returns when the hooks have run for every event.
  Task<void> hooks_finished() { return hooks_.finished(); }

 private:
  void open_control_socket(KernelMount::DeviceNumber mount);
  void open_metrics_endpoint();
  std::string metrics() const;
  Task<Result<nlohmann::json>> answer(nlohmann::json request, std::stop_token stop);
  Task<void> tell_of_waits();

  Parts parts_;
  EventHooks hooks_;
  EventHistory history_;
  std::string why_none_;
  std::vector<cluster::PoorLink> poor_links_;
  std::unique_ptr<MountReport> report_;      ///< of the life that serves
  std::unique_ptr<MountCommands> commands_;  ///< of that life, until its last command has ended
  std::unique_ptr<ControlSocket> control_;
  std::unique_ptr<MetricsEndpoint> metrics_;
  Event closing_;
  Scope watching_;
};

}  // namespace corral
