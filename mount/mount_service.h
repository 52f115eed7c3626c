/// A mount from its beginning to its end, in this process: mounts the volume, serves the kernel, and unmounts the
/// volume when the kernel lets go or a signal asks for it.
///
/// A node of a cluster that was fenced, removed, or whose disk failed it has lost the life that it had: what it holds
/// is dropped, the kernel's caches included, and what applications have open gives EIO. Then it comes back by itself as
/// a new incarnation, under the same mount in the kernel; while the disk or the cluster refuses it, it tries again
/// every few seconds (node/rejoin_pace.h). But it does not come back while a process of this host still acts as if it
/// had an fcntl or flock lock of the life that was lost: a process of another node may have that lock by now, and two
/// processes must not work under the same one. The mount waits until such processes have closed the file or ended; with
/// -o lockholders=kill it kills them. With -o norejoin, or where the volume itself is damaged, it stays as it is until
/// it is unmounted. A new mount goes by the same rule for the locks of earlier ones (mount/lock_holders.h).
///
/// Another process can continue the mount: after `corral upgrade`, and with -o oncrash=restart after a crash. The
/// members for that are in mount/handover/.
///
/// Signals: SIGTERM and SIGINT unmount (files that are still open get errors from then on), SIGUSR1 writes the counters
/// to the log, SIGHUP is ignored. Before the mount is usable the first two call it off: the node leaves in order, and
/// nothing is mounted. A usable mount answers questions about itself on its control socket (mount/mount_console.h).
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "base/event_loop.h"
#include "base/helper_threads.h"
#include "base/log.h"
#include "base/result.h"
#include "base/sync.h"
#include "fuse/front.h"
#include "mount/abort_guard.h"
#include "mount/handover/crash_report.h"
#include "mount/handover/inheritance.h"
#include "mount/handover/new_program.h"
#include "mount/handover/supervisor.h"
#include "mount/kernel_mount.h"
#include "mount/lock_note.h"
#include "mount/mapped_files.h"
#include "mount/mount_arguments.h"
#include "mount/mount_console.h"
#include "mount/mount_life.h"
#include "mount/mount_services.h"
#include "node/node_handover.h"
#include "node/rejoin_pace.h"

namespace corral {

class MountService final : private HandoverUser {
 public:
  /// How this process came to be.
  struct Origin {
    std::vector<std::string> command_line;
    SupervisorLink supervisor;
    std::unique_ptr<Inheritance> inheritance;  ///< null for a new mount
  };
  /// Makes its event loop: after any fork.
  MountService(MountArguments arguments, LogSink& log, Origin origin);
  ~MountService() override;

  /// Returns when the mount is over. `ready` is called once, when it is usable. Errors: why it could not be mounted, or
  /// what could not be written at the end.
  Result<> run(std::function<void()> ready);

 private:
  Task<Result<>> serve(std::function<void()> ready);
  Task<Result<>> mount_volume();
  Task<Result<>> stop_left_over_maps();
  Task<Result<>> outlast_earlier_mounts();
  Task<Result<>> mount_in_kernel();
  KernelMount::Request mount_request() const;
  void make_front(FileDescriptor channel, Filesystem* filesystem, std::optional<RequestsInFlight> in_flight,
                  std::optional<SharedTable> ledger);
  void begin_lock_note();
  std::string volume_uuid() const;
  Task<Result<>> unmount_volume();
  std::unique_ptr<MountLife> new_life();
  Task<void> replace_lost_lives();
  Task<void> pause(Duration time);
  Task<void> outlast_lock_holders(std::string lost);
  void share_file_locks();
  void attach_life();
  Task<void> rejoin(std::string lost);
  Result<> check_same_volume() const;
  Result<> watch_signals();
  void cancel(const char* signal);
  Result<> check_still_wanted() const;
  Task<void> leave();

  // handover/leave_mount.cpp
  SavedMount save_mount(bool with_tables) const;
  NamedDescriptors lasting_descriptors() const;
  void update_supervisor();
  Result<> check_upgradable();
  Task<Result<nlohmann::json>> upgrade(nlohmann::json request);
  Task<Result<>> try_upgrade(std::string path);
  void set_paused(bool paused) override;
  std::string obstacle() override;
  Result<> hand_over(std::optional<SavedNode> node) override;

  // handover/take_over.cpp
  Task<Result<>> take_over();
  Result<> adopt_connection();
  void commit_takeover();
  Task<Result<>> resume_incarnation(const SavedUpgrade& saved);
  void report_upgrade(const SavedUpgrade& saved, const Result<>& resumed);
  void tell_own_event(const std::string& event, const std::string& detail);
  Result<> open_after_takeover(FileDescriptor control);
  Result<> restart();
  Task<void> withdraw_inherited();
  Task<void> keep_port_closed();
  Task<void> outlast_leases_of_predecessor();

  struct Upgrade {
    std::string id;
    NewProgram program;
    Time paused_at;
  };
  struct UpgradeResult {
    std::string id;
    std::string from;
    Duration pause;
    std::string error;
  };
  struct Restart {
    FileDescriptor predecessor;  ///< a pidfd
    Time begun{};
    Time exited{};
  };

  MountArguments arguments_;
  LogSink& sink_;
  Logger log_;
  const std::vector<std::string> command_line_;
  std::string program_;  ///< the path from which the mount was first started
  SupervisorLink supervisor_;
  std::string supervised_state_;  ///< what the supervisor has
  std::optional<CrashReport> crash_report_;
  std::unique_ptr<Inheritance> inheritance_;  ///< until the takeover is complete
  bool committed_ = false;
  bool inherits_loss_ = false;      ///< the first incarnation has ended before it could serve in this process
  std::optional<Restart> restart_;  ///< from a crash until the next incarnation serves
  AbortGuard guard_;                ///< forks, so it comes before all that makes threads
  EventLoop loop_;
  HelperThreads helpers_;
  bool clustered_ = false;
  LockNote lock_note_;
  std::unique_ptr<MountLife> life_;
  std::unique_ptr<Front> front_;
  std::weak_ptr<const FuseDevice> fuse_device_;
  VolumeIdentity volume_;  ///< as it was in the first life
  VolumeFacts facts_;      ///< the same
  std::optional<Upgrade> upgrade_;
  Mutex upgrading_;  ///< held while an upgrade uses the incarnation
  UpgradeResult last_upgrade_{};
  KernelMount kernel_mount_;
  MappedFiles maps_;
  MountServices services_;
  MountConsole console_;
  std::unique_ptr<EventLoop::Watch> signals_;
  bool usable_ = false;     ///< the kernel's requests are served
  bool cancelled_ = false;  ///< by a signal that came before that
  bool leaving_ = false;
  Scope leave_;
  bool ending_ = false;  ///< the kernel has let go: no life comes any more
  Signal changed_;       ///< a life was lost, or the mount ends
  RejoinPace pace_;
  Time serves_since_{};  ///< the life that serves, or was lost
  Scope lives_;
};

}  // namespace corral
