/// A snapshot as a read-only device, which reads from the mount process (fs/control/snapshot_channel.h).
///
/// Each read of that process costs two round trips to the disk. A snapshot never changes, so small reads fetch and keep
/// whole chunks, which usually hold the neighbouring files too.
#pragma once

#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <unordered_map>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/disk/device.h"
#include "base/memory/aligned_buffer.h"
#include "base/memory/shared_memory.h"
#include "fs/control/snapshot_channel.h"
#include "tools/corral/mounts.h"

namespace corral {

class SnapshotDevice final : public Device {
 public:
  /// The loop must outlive this object. Destroying it ends the snapshot.
  SnapshotDevice(EventLoop& loop, const CorralMount& mount);

  /// Returns after the cut.
  Task<Result<>> take(snapshot_channel::SnapshotRequest request, FileDescriptor store);
  bool has_acls() const { return has_acls_; }
  /// Told if the snapshot ends before finish().
  std::function<void(const Error& reason)> on_loss;
  /// Fails all reads at once, even if the mount process hangs.
  void abort(Error reason);
  /// Ends the snapshot. Fails if it had ended before, if any read has failed, or with `use`.
  Task<Result<>> finish(Result<> use = {});

  const std::string& name() const override { return name_; }
  const DeviceGeometry& geometry() const override { return geometry_; }
  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t, std::span<const WriteSpan>, WriteMode) override { co_return fail(EROFS); }
  Task<Result<>> discard(std::uint64_t, std::uint64_t) override { co_return fail(EROFS); }
  Task<Result<>> flush() override { co_return Result<>{}; }

 private:
  struct Chunk {
    AlignedBuffer bytes;
    std::optional<bool> is_readable{};  ///< empty while it is being read
  };
  Result<> connect(const snapshot_channel::SnapshotRequest& request, FileDescriptor store);
  EventLoop::Drained drain();
  void take_reply(snapshot_channel::Reply reply);
  Task<Result<>> fetch(std::uint64_t offset_bytes, std::vector<ReadSpan> spans);
  Task<void> fetch_into(std::uint64_t offset_bytes, std::vector<ReadSpan> spans, Result<>& outcome);
  Task<Result<>> read_through_cache(std::uint64_t offset_bytes, ReadSpan into);
  std::shared_ptr<Chunk> find_or_load(std::uint64_t number);
  Task<void> load(std::uint64_t number, std::shared_ptr<Chunk> chunk);

  EventLoop& loop_;
  const CorralMount mount_;
  const std::string name_;
  DeviceGeometry geometry_{.volatile_write_cache = false, .read_only = true};
  bool has_acls_ = false;
  FileDescriptor socket_;
  std::optional<SharedMemory> buffers_;
  std::vector<std::uint32_t> free_buffers_;
  std::array<std::optional<std::string>, snapshot_channel::kBuffers> replies_;  ///< an error, or empty text
  std::optional<Error> ended_;
  std::optional<Error> first_failure_;
  std::unordered_map<std::uint64_t, std::shared_ptr<Chunk>> chunks_;
  std::deque<std::uint64_t> chunks_by_age_;
  Signal changed_;
  std::unique_ptr<EventLoop::Watch> watch_;
  Scope loading_;
};

}  // namespace corral
