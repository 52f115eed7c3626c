/// A block device or image file of this host's kernel, past the page cache where the system allows it (O_DIRECT). It is
/// served by io_uring, and where that is refused by threads.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "base/async/event_loop.h"
#include "base/async/helper_threads.h"
#include "base/async/sync.h"
#include "base/disk/file_life_locks.h"
#include "base/disk/io/io_queue.h"
#include "base/disk/reservation.h"
#include "base/disk/storage_device.h"
#include "base/file_descriptor.h"

namespace corral {

/// Exclusive use is O_EXCL on a block device and flock on a file (shared when read-only), which other Corral programs
/// honour.
class KernelDevice final : public StorageDevice {
 public:
  /// Opens at once (blocking) on the loop's thread. EBUSY, with the users, if exclusive use cannot be had; else what
  /// open() says.
  static Result<std::unique_ptr<KernelDevice>> open(EventLoop& loop, const std::string& path,
                                                    StorageOptions options = {});
  /// Waits, blocking, until the kernel has completed what is in flight: close() first where the loop should go on.
  ~KernelDevice() override;

  const std::string& name() const override { return name_; }
  const DeviceGeometry& geometry() const override { return geometry_; }
  const IoQueue& queue() const { return *queue_; }
  std::string remark() const override { return queue_->remark(); }
  DeviceInheritance inheritance() const override { return {.image = is_block_device_ ? -1 : file_.get()}; }
  void release_claim() override { claim_ = FileDescriptor(); }
  Result<> carry_on_threads(EventLoop& loop, unsigned threads) override;

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> flush() override;
  Task<Result<>> carry(Transfer transfer) override;
  Task<Result<>> discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Task<Result<>> write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  /// Has the kernel ask a SCSI disk, too; other block devices are as large as the kernel believes them to be.
  Task<Result<>> refresh_size() override;

  Task<void> close() override;
  /// Null for an image file, a partition, and whatever else has none.
  Reservations* reservations() override { return reservations_.get(); }
  LifeLocks* life_locks() override { return life_locks_ ? &*life_locks_ : nullptr; }

 private:
  KernelDevice(EventLoop& loop, std::string name, FileDescriptor claim, FileDescriptor file, bool is_block_device,
               DeviceGeometry geometry, std::unique_ptr<IoQueue> queue);
  template <class Span>
  Task<Result<>> transfer(IoRequest::Kind kind, std::uint64_t offset_bytes, std::span<const Span> spans,
                          std::uint64_t length_bytes, CompletionHook* completion_hook = nullptr);
  IoQueue& queue_for(const CompletionHook* completion_hook);
  std::unexpected<Error> closed() const;

  Executor& executor_;
  std::string name_;
  FileDescriptor claim_;  ///< open with O_EXCL, besides file_
  FileDescriptor file_;
  bool is_block_device_;
  bool is_on_tgt_;
  DeviceGeometry geometry_;
  Gate gate_;
  std::unique_ptr<IoQueue> queue_;
  std::unique_ptr<IoQueue> threads_;  ///< for transfers with completion hooks; may be null
  HelperThreads helper_;
  std::unique_ptr<Reservations> reservations_;
  std::optional<FileLifeLocks> life_locks_;
};

}  // namespace corral
