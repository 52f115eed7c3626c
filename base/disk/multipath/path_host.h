/// The host's interface to one multipath device: its paths, and a lock shared by the processes that write to it.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/async/task.h"
#include "base/disk/reservation.h"
#include "base/result.h"

namespace corral {

struct FoundPath {
  std::string name;   ///< the kernel name, such as "sdb"
  std::string state;  ///< as the kernel reports it, such as "running", "standby" or "transport-offline"
  bool online;        ///< false if the kernel would reject or queue a command
};

class PathHost {
 public:
  virtual ~PathHost() = default;

  /// Returns the current paths of the multipath device. Never blocks.
  virtual std::vector<FoundPath> find() = 0;
  /// Opens one path for reservation commands. This may take as long as the kernel's error recovery.
  virtual Task<Result<std::unique_ptr<Reservations>>> open(std::string path) = 0;

  /// Mounts of several volumes on one disk write under one key. Each mount holds this lock shared while it may write,
  /// and exclusively while it registers a path.
  enum class Lock : std::uint8_t { none, shared, exclusive };
  /// Returns false if another process holds a conflicting lock. This process then keeps its previous lock.
  virtual Result<bool> try_lock(Lock lock) = 0;
};

}  // namespace corral
