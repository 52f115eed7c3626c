/// A device wrapper that keeps a node registered on every path of its multipath devices. All of the node's writes pass
/// through it.
///
/// dm-multipath uses a new path at once, and does not retry a reservation conflict on another path (blk_path_error() in
/// include/linux/blk_types.h). The gate therefore retries a rejected write after registering the path. A write fails
/// with EBADE only if the node's key is gone.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/disk/multipath/multipath_reservations.h"
#include "base/disk/write_gate.h"
#include "base/log.h"

namespace corral {

class PathGate final : public ForwardingDevice, private HostWrites {
 public:
  /// The device must outlive this object.
  PathGate(Executor& executor, Device& device);

  /// Starts probing the paths periodically, and logs their state changes.
  void watch(Logger log);
  /// These suspend and resume the I/O that the kernel issues for `corral map`. hold_kernel_writes returns once the I/O
  /// is suspended.
  std::function<Task<void>()> hold_kernel_writes;
  std::function<void()> release_kernel_writes;
  std::vector<PathReport> report();
  /// False while the paths are probed, and so perhaps registered.
  bool is_idle() const { return rounds_begun_ == rounds_ended_; }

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
  Event refused_;  ///< a rejected write is waiting for the next round of probes
  Signal round_ended_;
  std::uint64_t rounds_begun_ = 0;
  std::uint64_t rounds_ended_ = 0;
  bool key_lost_ = false;                      ///< the result of the last round
  std::map<std::string, std::string> logged_;  ///< each path's last error, empty if it is healthy
  std::vector<std::string> plain_disks_;       ///< the disks without dm-multipath, by their kernel names
  Scope watching_;
};

}  // namespace corral
