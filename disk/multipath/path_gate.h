/// Keeps a node registered on every path of its multipath devices. All writes of the node pass through here.
///
/// dm-multipath uses a new path at once, and does not retry a reservation conflict on another path (blk_path_error() in
/// include/linux/blk_types.h). A write that the disk refuses is therefore repeated when the path has been registered.
/// It fails with EBADE only if the node's key is gone.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/log.h"
#include "disk/multipath/multipath_reservations.h"
#include "disk/write_gate.h"

namespace corral {

class PathGate final : public ForwardingDevice, private HostWrites {
 public:
  /// The device outlives it.
  PathGate(Executor& executor, Device& device);

  /// From now on the paths are probed periodically, and changes are logged.
  void watch(Logger log);
  /// Suspends and resumes the I/O that the kernel issues for `corral map`. The first returns once it is suspended.
  std::function<Task<void>()> hold_kernel_writes;
  std::function<void()> release_kernel_writes;
  std::vector<PathReport> report();

  using Device::read;
  using Device::write;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> carry(Transfer transfer) override;
  Task<Result<>> flush() override;
  Task<Result<>> discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Task<Result<>> write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;

 private:
  Task<void> hold() override;
  void release() override;
  void shut(Error why) override;

  std::vector<MultipathReservations*> multipaths();
  template <class Operation>
  Task<Result<>> repeat_if_refused(Operation operation);
  Task<void> keep_paths(Logger log);
  void log_changes(const Logger& log);

  Executor& executor_;
  WriteGate gate_;
  std::optional<WriteGate::Hold> hold_;
  Event refused_;  ///< a write waits for the next round
  Signal round_ended_;
  std::uint64_t rounds_begun_ = 0;
  std::uint64_t rounds_ended_ = 0;
  bool key_lost_ = false;                      ///< as the last round found
  std::map<std::string, std::string> logged_;  ///< each path's trouble, empty if it has none
  std::vector<std::string> plain_disks_;       ///< those without dm-multipath, by their kernel names
  Scope watching_;
};

}  // namespace corral
