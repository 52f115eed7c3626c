/// What a host's kernel provides for one multipath device: its paths, and a lock among the processes that write to it.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/task.h"
#include "disk/reservation.h"

namespace corral {

struct FoundPath {
  std::string name;   ///< the kernel's, such as "sdb"
  std::string state;  ///< in the kernel's words, such as "running", "standby" or "transport-offline"
  bool online;        ///< false: the kernel would reject or queue a command
};

class PathHost {
 public:
  virtual ~PathHost() = default;

  /// The paths that the multipath device has now. Never blocks.
  virtual std::vector<FoundPath> find() = 0;
  /// Reservation commands over this path alone. May take as long as the kernel's error recovery.
  virtual Task<Result<std::unique_ptr<Reservations>>> open(std::string path) = 0;

  /// Mounts of several volumes on one disk write under one key. Each holds this lock shared while it may write, and
  /// exclusive while it registers a path.
  enum class Lock : std::uint8_t { none, shared, exclusive };
  /// False if another process holds a conflicting lock; this process then keeps the lock that it had.
  virtual Result<bool> try_lock(Lock lock) = 0;
};

}  // namespace corral
