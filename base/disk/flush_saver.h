/// A device wrapper that skips flushes which cannot make anything durable. After a crash, a database may call fsync(2)
/// on a thousand unchanged files.
///
/// A read also makes a flush necessary: it may have returned another node's data from the device's volatile cache.
#pragma once

#include <cstdint>
#include <functional>

#include "base/async/sync.h"
#include "base/disk/forwarding_device.h"

namespace corral {

class FlushSaver final : public ForwardingDevice {
 public:
  /// The device must outlive this object.
  FlushSaver(Executor& executor, Device& device) : ForwardingDevice(device), turn_(executor) {}

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> carry(Transfer transfer) override;
  Task<Result<>> discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Task<Result<>> write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  /// Queued callers share one flush. Linux also issues one flush at a time (block/blk-flush.c).
  Task<Result<>> flush() override;
  Device& background() override { return background_; }

  /// Stands for all writes that have completed so far.
  std::uint64_t mark() const { return ended_; }
  bool is_stable(std::uint64_t mark) const { return stable_ >= mark || !geometry().volatile_write_cache; }
  /// Called when further marks have become stable.
  std::function<void()> on_flushed;

  /// The number of flushes sent to the device.
  std::uint64_t flushes() const { return flushes_; }

 private:
  class Background final : public ForwardingDevice {
   public:
    explicit Background(FlushSaver& saver) : ForwardingDevice(static_cast<Device&>(saver)), saver_(saver) {}
    Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
    Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;

   private:
    FlushSaver& saver_;
  };
  Task<Result<>> counted(Task<Result<>> operation);

  Background background_{*this};
  Mutex turn_;
  std::uint64_t ended_ = 1;    ///< completed transfers; starts at 1 to represent all earlier I/O
  std::uint64_t stable_ = 0;   ///< how many of those a flush has covered
  std::uint64_t carried_ = 0;  ///< in flight, with a CompletionHook that may already have replied
  std::uint64_t flushes_ = 0;
};

}  // namespace corral
