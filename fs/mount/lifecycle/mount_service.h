/// The life cycle of a mount in this process. lifecycle/mount_state.h is its state machine, and each phase has a
/// module:
///
///     starting                    lifecycle/start.h, or lifecycle/take_over.h after an upgrade or a crash
///     serving                     fs/fuse/front.h for the kernel, and mount_console.h for operators
///     upgrading                   handover/mount_upgrade.h
///     restarted, lost, rejoining  lifecycle/rejoin.h
///     stopping                    this class, after DESTROY or a signal (lifecycle/signals.h)
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "fs/mount/lifecycle/mount_parts.h"
#include "fs/mount/lifecycle/rejoin.h"

namespace corral {

class MountService {
 public:
  /// How this process came to be.
  struct Origin {
    std::vector<std::string> command_line;
    SupervisorLink supervisor;
    std::unique_ptr<Inheritance> inheritance;  ///< null for a new mount
    Result<bool> clustered;                    ///< for a new mount: the result of first_look.h
    std::vector<JobProcess> killed{};          ///< for a new mount: the lock holders that mount.corral has killed
    std::optional<SavedMount> crashed{};       ///< for a new mount: the single-node mount that it replaces by itself
    FileDescriptor claim{};                    ///< with `crashed`: as for KernelMount::adopt_claim()
  };
  /// Makes its event loop: after any fork.
  MountService(MountArguments arguments, LogSink& log, Origin origin);
  ~MountService();

  /// Returns when the mount is over. `ready` is called once, when it is usable. Errors: why it could not be mounted, or
  /// what could not be written at the end.
  Result<> run(std::function<void()> ready);

 private:
  Task<Result<>> serve(std::function<void()> ready);
  Task<Result<>> unmount_volume();

  std::unique_ptr<Inheritance> inheritance_;  ///< until the takeover
  Result<bool> clustered_;
  MountParts mount_;
  Rejoin rejoin_{mount_};
  Scope rejoining_{mount_.loop.executor()};
};

}  // namespace corral
