/// The operator's interface to a mount, across its incarnations:
///
///     control socket    queries and commands (mount_report.h, mount_commands.h, insight/mount_insight.h)
///     metrics endpoint  the same figures for monitoring, with -o metrics
///     hooks, history    node and cluster events, live and on request
///     log               processes that have been blocked for a long time
///
/// Between incarnations, queries fail with the reason, and the command "absence" returns it as data. A failure to open
/// the socket is only logged, because a mount without it is better than no mount.
#pragma once

#include <functional>
#include <memory>
#include <stop_token>
#include <string>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/log.h"
#include "fs/control/control_socket.h"
#include "fs/control/metrics_endpoint.h"
#include "fs/fuse/front.h"
#include "fs/mount/console/mount_commands.h"
#include "fs/mount/console/mount_report.h"
#include "fs/mount/events/event_hooks.h"
#include "fs/mount/events/event_keeper.h"
#include "fs/mount/host/kernel_mount.h"
#include "fs/mount/host/mapped_files.h"
#include "fs/mount/incarnation/absence_beacon.h"
#include "fs/mount/incarnation/mount_life.h"
#include "fs/mount/incarnation/mount_services.h"
#include "fs/mount/insight/disk_jobs.h"
#include "fs/mount/options/mount_arguments.h"
#include "fs/mount/users/dead_descriptors.h"

namespace corral {

class MountInsight;
class MountScrub;
class MountSnapshot;

class MountConsole {
 public:
  struct Parts {
    EventLoop& loop;
    const MountArguments& arguments;
    MappedFiles& maps;
    MountServices& services;
    Logger log;
    /// Serves the commands "upgrade" and "upgrade-result".
    std::function<Task<Result<nlohmann::json>>(nlohmann::json request)> upgrade;
    /// MountLife::waits_for_thaw() of the next incarnation.
    std::function<bool()> waits_for_thaw;
    const std::unique_ptr<Front>& front;  ///< set from open() to close()
    bool is_supervised = false;
    std::function<void(unsigned long flags)> remounted;
    std::function<void(const std::string& event, const std::string& detail, nlohmann::json about)> tell_own_event;
    /// SyncDevice::what_is_missing()
    std::function<std::string()> missing_sync;
  };
  /// All parts must outlive this object.
  explicit MountConsole(Parts parts);
  ~MountConsole();

  /// Starts to accept queries, once the mount is usable. It makes a socket if `listener` is empty.
  void open(dev_t mount, FileDescriptor listener);
  /// A crashed process has the port until it has exited.
  void open_metrics_endpoint();
  /// Attaches the incarnation that serves from now on.
  void attach(MountLife& life, Front& front, dev_t mount);
  /// Detaches that incarnation before it ends. Returns when no command uses its volume.
  Task<void> detach();
  /// Sets the reason why no incarnation is serving.
  void explain(std::string why) { why_none_ = std::move(why); }
  /// Passes that reason on to the members, until the next incarnation serves.
  AbsenceBeacon& beacon() { return beacon_; }
  /// Keeps an ended incarnation's link problems for status output, until the next one serves.
  void note_poor_links(std::vector<cluster::PoorLink> links) { poor_links_ = std::move(links); }

  void note_dead_descriptors(std::vector<DeadDescriptors> holders) { dead_descriptors_ = std::move(holders); }

  /// Runs the hooks for an event, such as those of NodeEvents::on_event, and keeps it.
  void tell_event(std::string event, std::string json);
  EventKeeper& events() { return events_; }
  /// Keeps an event about this node that no hook receives. `about` has further fields.
  void note_own_event(const std::string& event, const std::string& detail, nlohmann::json about);
  std::string own_name() const;

  // Upgrades.

  bool is_idle() const;
  bool serves_snapshot() const;
  int listener() const { return control_ ? control_->listener() : -1; }

  /// The mount is about to end. Running commands still get their replies.
  void begin_to_close();
  /// Frees the socket's name for the next mount with this device number. Only umount.corral asks from now on.
  void retire(dev_t mount);
  void close();
  /// Returns when the hooks have run for every event.
  Task<void> hooks_finished() { return hooks_.finished(); }

 private:
  void open_control_socket(dev_t mount, FileDescriptor listener);
  std::string why_absent() const;
  reports::Counters counters() const;
  reports::Status status() const;
  std::string metrics() const;
  Task<Result<nlohmann::json>> answer(nlohmann::json request, std::stop_token stop);
  Task<void> listen_for_metrics(MetricsAddress address);
  Task<void> report_waits();

  Parts parts_;
  EventHooks hooks_;
  EventKeeper events_;
  DiskJobs jobs_{[this] { return parts_.maps.files(); }};
  std::string why_none_;
  std::vector<cluster::PoorLink> poor_links_;
  std::vector<DeadDescriptors> dead_descriptors_;
  std::unique_ptr<MountReport> report_;      ///< for the current incarnation
  std::unique_ptr<MountCommands> commands_;  ///< for that incarnation, until its last command has finished
  std::unique_ptr<MountScrub> scrub_;        ///< likewise
  std::unique_ptr<MountInsight> insight_;    ///< likewise
  std::unique_ptr<MountSnapshot> snapshot_;  ///< likewise
  std::string node_name_;                    ///< of the last incarnation
  std::uint64_t rejoins_ = 0;
  std::int64_t last_rejoin_seconds_ = 0;  ///< since the epoch
  AbsenceBeacon beacon_;
  std::unique_ptr<ControlSocket> control_;
  std::unique_ptr<MetricsEndpoint> metrics_;
  Event closing_;
  Scope watching_;
};

}  // namespace corral
