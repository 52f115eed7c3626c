/// A device that is flushed only where something may become stable by it. After a failure a database calls fsync(2) for
/// each of its files, a thousand or more, of which it has changed none.
///
/// A read may call for a flush as well as a write: what it found may be another node's, and in the device's cache only.
#pragma once

#include <cstdint>

#include "base/sync.h"
#include "disk/forwarding_device.h"

namespace corral {

class FlushSaver final : public ForwardingDevice {
 public:
  /// The device outlives it.
  FlushSaver(Executor& executor, Device& device) : ForwardingDevice(device), turn_(executor) {}

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> carry(Transfer transfer) override;
  Task<Result<>> discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Task<Result<>> write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  /// Callers that wait for their turn share one. Linux does the same below, one flush at a time (block/blk-flush.c).
  Task<Result<>> flush() override;

  /// Those that the device was asked for.
  std::uint64_t flushes() const { return flushes_; }

 private:
  Mutex turn_;
  std::uint64_t ended_ = 1;    ///< transfers; the first stands for what happened before
  std::uint64_t stable_ = 0;   ///< of these, what a flush has covered
  std::uint64_t carried_ = 0;  ///< under way, whose sequels may have told a process that they have ended
  std::uint64_t flushes_ = 0;
};

}  // namespace corral
