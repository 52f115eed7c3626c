/// Sees every lock of fcntl(2) and flock(2) that clients have, from the moment when they are told: none is beside one
/// that excludes it.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "fs/core/locks/file_locks.h"
#include "test/sim/cluster/history.h"

namespace corral::sim {

class FileLockWatch {
 public:
  /// Whether what the life `held_by` had locked, if that is dead, still keeps `asking` from it.
  std::function<bool(LifeId asking, LifeId held_by)> still_stands;

  /// Says which lock it is beside, if it may not be. An owner has one lock at a time.
  std::optional<std::string> granted(LifeId life, BlockNo inode, const FileLock& lock);
  /// To be told before the lock manager is.
  void given_up(std::uint64_t owner);

 private:
  struct Held {
    LifeId life;
    BlockNo inode;
    FileLock lock;
  };
  std::vector<Held> held_;
};

std::string describe(const FileLock& lock);

}  // namespace corral::sim
