/// Fails all I/O once a SCSI disk of the kernel leads to another logical unit.
///
/// When an array maps another LUN to the same number, the kernel retries its commands on the new LUN and reports no
/// error. The target announces the change with a unit attention, and the kernel counts every command that does not end
/// with GOOD in the device's ioerr_cnt (scsi_complete() in drivers/scsi/scsi_lib.c, Linux 5.10 and 6.1). The guard
/// reads those counters around each operation that makes data stable. If one has changed, it asks the disk for its
/// designators. No fsync, commit or heartbeat therefore succeeds on the wrong disk. Other operations are not delayed.
///
/// The kernel does not notice either that a disk has switched its write cache on: it reads the caching page only when
/// it revalidates the disk (sd_revalidate_disk() in drivers/scsi/sd.c). So the guard also reads that page, and flushes
/// such a disk itself.
#pragma once

#include <cstddef>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/disk/forwarding_device.h"
#include "base/disk/scsi/scsi.h"

namespace corral {

/// A SCSI disk, or a multipath device over one.
struct WatchedDisk {
  std::unique_ptr<scsi::Transport> transport;
  /// The disk's paths and their error counters, in any form that changes with them. It never blocks.
  std::function<std::string()> error_counts;
  /// Whether the kernel passes flushes on to the disk. If this is empty, it does.
  std::function<bool()> kernel_flushes{};
};

/// Returns nothing for other kinds of device, and leaves out disks that cannot be opened.
std::vector<WatchedDisk> scsi_disks_under(EventLoop& loop, const std::string& device);

class IdentityGuard final : public ForwardingDevice {
 public:
  /// The device outlives the guard. Everything passes until watch() is called.
  IdentityGuard(Executor& executor, Device& device)
      : ForwardingDevice(device), executor_(executor), asking_(executor) {}

  /// Records the present designators. It must be called before the first write.
  Task<Result<>> watch(std::vector<WatchedDisk> disks);

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> carry(Transfer transfer) override;
  Task<Result<>> flush() override;
  Task<Result<>> discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;
  Task<Result<>> write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) override;

 private:
  struct Known {
    WatchedDisk disk;
    std::vector<std::byte> designators;
    std::string error_counts;    ///< as read before the designators were last confirmed
    bool needs_flushes = false;  ///< it has a write cache of which the kernel does not know
    bool has_caching_page = true;
  };
  Task<Result<std::vector<std::byte>>> identify(scsi::Transport& disk);
  Task<Result<scsi::Outcome>> execute(scsi::Transport& disk, scsi::Command command, std::span<std::byte> data);
  Task<Result<>> look_for_cache(Known& known);
  Task<Result<>> flush_unknown_caches();
  Task<Result<>> check();
  Task<Result<>> checked(Task<Result<>> operation);
  Task<Result<>> verdict() const;

  Executor& executor_;
  std::vector<Known> disks_;
  Mutex asking_;
  std::optional<Error> replaced_;
};

}  // namespace corral
