/// The local processes that a mount waits for before it rejoins. The status says what it is waiting for.
///
/// - A job that has lost changes, a file lock or a descriptor for writing is killed, and must exit (job_ending.h). An
///   idle database would otherwise keep running and fail its queries. lostwriters= and lockholders= can forbid the
///   kill.
/// - A process that held an fcntl or flock lock must close the file or exit, because a process on another node may hold
///   that lock by now. A new mount applies the same rule (fs/mount/users/lock_holders.h).
/// - A process that holds the rejoin must release it (fs/control/mount_holds.h).
///
/// Each wait returns early if the mount ends.
#pragma once

#include <optional>
#include <set>
#include <string>

#include "fs/mount/lifecycle/mount_parts.h"

namespace corral {

class RejoinWaits {
 public:
  /// `lost` says why the last incarnation has ended.
  RejoinWaits(MountParts& mount, std::string lost)
      : mount_(mount), lost_(std::move(lost)), options_read_(mount.loop.executor().now()) {}

  Task<void> outlast_all();
  Task<void> end_hit_jobs();
  Task<void> outlast_lock_holders();
  /// The pause of a node that keeps failing.
  Task<void> back_off(Duration delay);

 private:
  Task<void> follow_options();
  Task<bool> explain_hold();
  Task<void> outlast_hold();
  Task<void> outlast_writers();
  Task<void> end(std::vector<Hit> hits);

  MountParts& mount_;
  std::string lost_;
  Time options_read_;
  std::optional<std::string> logged_hold_;
  /// A file's jobs are ended once. A second search would take the death of a background command for its exit.
  std::set<BlockNo> searched_for_writers_;
  std::set<BlockNo> searched_for_lockers_;
};

}  // namespace corral
