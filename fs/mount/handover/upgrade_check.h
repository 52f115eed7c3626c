/// Runs the checks of an upgrade (new_program.h, device_check.h) in a child process, while the mount still serves.
///
/// The event loop must not touch their files, which may be on this mount or on a hung filesystem. A thread would not do
/// either, because exec(2) and exit wait for all threads. The child runs this process's own program, which also shows
/// that the new program could give the mount back.
#pragma once

#include <functional>
#include <string>

#include "base/async/event_loop.h"
#include "fs/mount/handover/device_check.h"
#include "fs/mount/handover/new_program.h"

namespace corral {

struct UpgradeCheck {
  UpgradedProcess process;  ///< the child fills in the environment
  UpgradedVolume volume;
  std::string program;  ///< empty for the installed one
  std::string stamp;    ///< file_stamp() of `program` as the command sees it, or empty
  std::string started;  ///< started_program() of the first mount process
};

/// Kills the child if it takes too long, or once `is_wanted` returns false.
Task<Result<NewProgram>> check_upgrade(EventLoop& loop, UpgradeCheck check, std::function<bool()> is_wanted);

/// The only argument of mount.corral in the child, which then calls run_upgrade_check().
inline constexpr const char* kCheckUpgrade = "--check-upgrade";
int run_upgrade_check();

}  // namespace corral
