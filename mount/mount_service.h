/// The life cycle of a mount in this process. It mounts the volume, serves the kernel, and unmounts the volume after
/// DESTROY or on a signal. mount/mount_state.h has its phases.
///
/// A node's incarnation ends when the node is fenced or removed, or when its disk fails. The mount then drops its own
/// caches and the kernel's, and open files give EIO. The node rejoins as a new incarnation under the same kernel
/// mount, and retries every few seconds while the disk or the cluster refuses it (node/rejoin_pace.h). It does not
/// rejoin while a local process still believes that it holds an fcntl or flock lock of the old incarnation, because a
/// process on another node may hold that lock by now. The mount waits until such processes have closed the file or
/// exited, or kills them with -o lockholders=kill. With -o norejoin, or if the volume is damaged, the node does not
/// rejoin. A new mount applies the same rule to the locks of earlier mounts (mount/lock_holders.h).
/// Another process can also hold the rejoin (control/mount_holds.h).
///
/// Another process can continue the mount: after `corral upgrade`, and with -o oncrash=restart after a crash. The
/// members for that are in mount/handover/.
///
/// SIGTERM and SIGINT unmount, and files that are still open then give errors. Before the mount is usable, they cancel
/// it, and the node leaves the cluster in order. SIGUSR1 writes the counters to the log, and SIGHUP is ignored. A
/// usable mount replies to commands on its control socket (mount/mount_console.h).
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
#include "fuse/kernel/kernel_assumptions.h"
#include "mount/abort_guard.h"
#include "mount/handover/crash_report.h"
#include "mount/handover/inheritance.h"
#include "mount/handover/mount_upgrade.h"
#include "mount/handover/supervisor.h"
#include "mount/kernel_mount.h"
#include "mount/lock_note.h"
#include "mount/mapped_files.h"
#include "mount/mount_arguments.h"
#include "mount/mount_console.h"
#include "mount/mount_life.h"
#include "mount/mount_services.h"
#include "mount/mount_state.h"
#include "node/rejoin_pace.h"

namespace corral {

class MountService {
 public:
  /// How this process came to be.
  struct Origin {
    std::vector<std::string> command_line;
    SupervisorLink supervisor;
    std::unique_ptr<Inheritance> inheritance;  ///< null for a new mount
  };
  /// Makes its event loop: after any fork.
  MountService(MountArguments arguments, LogSink& log, Origin origin);
  ~MountService();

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
                  std::optional<SharedTable> ledger, SharedTable losses);
  void begin_lock_note();
  std::string volume_uuid() const;
  Task<Result<>> unmount_volume();
  std::unique_ptr<MountLife> new_life();
  Task<void> replace_lost_lives();
  Task<void> pause(Duration time);
  Task<void> outlast_lock_holders(std::string lost);
  Task<bool> explain_hold(std::string lost);
  Task<void> outlast_hold(std::string lost);
  Task<void> delay_rejoin(MountLife::Loss loss, Duration served, std::string lost);
  Task<void> outlast_writers(std::string lost);
  void report_rejoin();
  void share_file_locks();
  void attach_life();
  Task<void> rejoin(std::string lost);
  Result<> check_same_volume() const;
  Result<> watch_signals();
  void cancel(const char* signal);
  Result<> check_still_wanted() const;
  Task<void> leave();
  /// A signal has started an unmount. That is no phase, because the kernel may refuse it.
  bool is_leaving() const { return leave_.running() != 0; }
  bool is_clustered() const { return facts_.shared; }

  // handover/take_over.cpp
  SavedMount save_mount(bool with_tables) const;
  NamedDescriptors lasting_descriptors() const;
  void update_supervisor();
  Task<Result<>> take_over();
  Result<> adopt_connection();
  void commit_takeover();
  Task<Result<>> resume_incarnation(const SavedUpgrade& saved);
  void tell_own_event(const std::string& event, const std::string& detail);
  Result<> open_after_takeover(MountPhase phase, FileDescriptor control);
  Result<> restart();
  Task<void> withdraw_inherited();
  Task<void> outlast_predecessor();
  Task<void> keep_port_closed();
  Task<void> outlast_leases_of_predecessor();

  struct Restart {
    FileDescriptor predecessor;  ///< a pidfd
    Time begun{};
    Time exited{};
  };

  MountArguments arguments_;
  LogSink& sink_;
  Logger log_;
  MountState state_;
  SupervisorLink supervisor_;
  std::string supervised_state_;  ///< what the supervisor has
  std::optional<CrashReport> crash_report_;
  std::unique_ptr<Inheritance> inheritance_;               ///< until the takeover is complete
  std::optional<Restart> restart_;                         ///< from a crash until the next incarnation serves
  Result<KernelTrial> kernel_trial_ = KernelTrial::run();  ///< forks
  AbortGuard guard_;                                       ///< forks, so it comes before all that makes threads
  EventLoop loop_;
  HelperThreads helpers_;
  LockNote lock_note_;
  std::unique_ptr<MountLife> life_;
  std::unique_ptr<Front> front_;
  std::weak_ptr<const FuseDevice> fuse_device_;
  VolumeIdentity volume_;  ///< as the first incarnation found it
  VolumeFacts facts_;      ///< the same
  KernelMount kernel_mount_;
  MappedFiles maps_;
  MountServices services_;
  MountConsole console_;
  MountUpgrade upgrade_;
  std::unique_ptr<EventLoop::Watch> signals_;
  Scope leave_;
  Signal changed_;  ///< an incarnation or the mount has ended
  RejoinPace pace_;
  std::optional<std::string> logged_hold_;
  Time serves_since_{};  ///< when the latest incarnation began to serve
  Scope lives_;
};

}  // namespace corral
