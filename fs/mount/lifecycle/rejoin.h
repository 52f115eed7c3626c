/// The phases `lost` and `rejoining`. One path serves a fence, a crash and an upgrade that could not resume.
///
/// An incarnation ends when the node is fenced or removed, or when its disk fails. The mount then drops its own caches
/// and the kernel's, and waits for local processes (rejoin_waits.h). The node rejoins as a new incarnation under the
/// same kernel mount, and retries while the disk or the cluster refuses it (fs/node/rejoin_pace.h). It stays lost with
/// -o norejoin, on a single-node mount, or if the volume is damaged.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "fs/mount/lifecycle/predecessor.h"
#include "fs/mount/lifecycle/rejoin_waits.h"
#include "fs/node/rejoin_pace.h"

namespace corral {

class Rejoin {
 public:
  explicit Rejoin(MountParts& mount) : mount_(mount) {}

  /// Replaces each lost incarnation. Returns when the mount ends or stays lost. `predecessor` is null unless this
  /// process follows a crashed one.
  Task<void> run(std::unique_ptr<Predecessor> predecessor);

 private:
  Task<void> withdraw();
  void announce_absence();
  Task<void> stay_lost();
  Task<void> replace(MountLife::Loss loss, Duration served);
  Task<void> rejoin(RejoinWaits& waits);
  Task<Result<>> begin_incarnation(std::vector<std::string> mounted);
  Task<void> serve();
  Task<std::vector<reports::DeadDescriptors>> find_dead_descriptors();

  MountParts& mount_;
  std::unique_ptr<Predecessor> predecessor_;  ///< until the next incarnation serves
  RejoinPace pace_;
};

}  // namespace corral
