/// The local processes that a mount waits for before it rejoins. The status says what it is waiting for.
///
/// - A process that held an fcntl or flock lock must close the file or exit, because a process on another node may hold
///   that lock by now. -o lockholders=kill kills it. A new mount applies the same rule (tools/mount/lock_holders.h).
/// - A process that holds the rejoin must release it (tools/control/mount_holds.h).
/// - With -o lostwriters=wait or kill, a process whose changes may be lost must exit. kill also ends the idle writers,
///   which have a dead descriptor or mapping for writing: an idle database would keep running and fail its queries.
///
/// Each wait returns early if the mount ends.
#pragma once

#include <optional>
#include <string>

#include "tools/mount/lifecycle/mount_parts.h"

namespace corral {

class RejoinWaits {
 public:
  /// `lost` says why the last incarnation has ended.
  RejoinWaits(MountParts& mount, std::string lost)
      : mount_(mount), lost_(std::move(lost)), options_read_(mount.loop.executor().now()) {}

  Task<void> outlast_all();
  Task<void> outlast_lock_holders();
  /// The pause of a node that keeps failing.
  Task<void> back_off(Duration delay);

 private:
  Task<void> follow_options();
  Task<bool> explain_hold();
  Task<void> outlast_hold();
  Task<void> outlast_writers();
  Task<void> add_idle_writers();

  MountParts& mount_;
  std::string lost_;
  Time options_read_;
  std::optional<std::string> logged_hold_;
  bool has_idle_writers_ = false;  ///< add_idle_writers() has run
};

}  // namespace corral
