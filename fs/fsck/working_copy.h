/// The device as it would be after the repairs decided so far: reads see them, the device itself does not until
/// commit(). So a check that only looks and one that repairs run the same code, and each pass sees what the passes
/// before it decided.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <span>
#include <unordered_map>
#include <vector>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/disk/device.h"
#include "base/memory/aligned_buffer.h"

namespace corral::fsck {

/// Memory: 512 bytes for each changed sector until commit(), a cache of kCachedChunks chunks for fetch(), and
/// kExpectedBytes.
class WorkingCopy final : public Device {
 public:
  /// The device outlives the copy. Join close() before destroying it.
  WorkingCopy(Executor& executor, Device& device);

  const std::string& name() const override { return device_.name(); }
  const DeviceGeometry& geometry() const override { return geometry_; }

  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  /// Into the copy; `mode` says nothing here.
  Task<Result<>> write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) override;
  Task<Result<>> flush() override { co_return Result<>{}; }
  Task<Result<>> discard(std::uint64_t, std::uint64_t) override { co_return fail(EOPNOTSUPP); }

  /// Like read(), through a cache of large chunks that runs ahead of sequential use. Any memory will do.
  Task<Result<>> fetch(std::uint64_t offset_bytes, std::span<std::byte> into);
  /// Begins to read what fetch() will be asked for soon, by itself: blocks that lie far apart come at the same time.
  /// At most kExpectedBytes are kept, and what has been fetched is dropped first.
  void expect(std::uint64_t offset_bytes, std::size_t size_bytes);
  static constexpr std::size_t kExpectedBytes = std::size_t{4} << 20;
  /// Reads what the device has, without the changes since the last commit().
  Task<Result<>> read_unchanged(std::uint64_t offset_bytes, std::span<std::byte> aligned) {
    return device_.read(offset_bytes, aligned);
  }
  /// Like write(), at once and from any memory.
  void put(std::uint64_t offset_bytes, std::span<const std::byte> bytes);

  /// Whether anything was written there since the last commit().
  bool changes(std::uint64_t offset_bytes, std::uint64_t size_bytes) const;

  /// Writes only the changes of these sectors, and flushes. commit() writes them again.
  Task<Result<>> write_ahead(std::function<bool(std::uint64_t offset_bytes)> is_wanted);
  /// Writes what changed to the device in disk order: first those sectors for which `is_derived` is false, then, behind
  /// a flush, the rest, and a flush again.
  Task<Result<>> commit(std::function<bool(std::uint64_t offset_bytes)> is_derived);
  /// Forgets what changed.
  void drop_changes();
  /// Waits for reads that run ahead.
  Task<void> close();
  std::uint64_t bytes_read() const { return bytes_read_; }

 private:
  static constexpr std::size_t kSectorBytes = 512;
  static constexpr std::uint64_t kChunkBytes = 64 << 10;
  static constexpr std::size_t kCachedChunks = 128;
  /// Readahead begins with this, and grows by one chunk for each that is used.
  static constexpr std::uint64_t kLeastChunksAhead = 5;
  using Sector = std::array<std::byte, kSectorBytes>;
  /// Bytes that are being read, or were. Their buffers are used again: so memory does not fall to pieces.
  struct Arrival {
    Arrival(WorkingCopy& copy, std::uint64_t offset, std::size_t buffer_bytes);
    ~Arrival() { spare.push_back(std::move(buffer)); }
    std::vector<AlignedBuffer>& spare;
    std::uint64_t offset_bytes;
    AlignedBuffer buffer;
    std::span<std::byte> bytes;  ///< of the buffer: the last chunk of the device may be shorter
    Event ready;
    bool loaded = false;
    bool fetched = false;  ///< up to its end
    Result<> outcome;
  };
  struct Chunk : Arrival {
    using Arrival::Arrival;
    std::list<std::uint64_t>::iterator age;
  };

  void overlay(std::uint64_t offset_bytes, std::span<std::byte> bytes) const;
  std::shared_ptr<Chunk> chunk_for(std::uint64_t number);
  Task<void> load(std::shared_ptr<Arrival> arrival);
  std::shared_ptr<Arrival> find_expected(std::uint64_t offset_bytes, std::size_t size_bytes) const;
  void forget_expected(std::size_t kept_bytes);
  void read_ahead(std::uint64_t number);
  Task<Result<>> write_run(std::uint64_t first_sector, std::uint64_t sectors);
  Task<Result<>> write_sectors(std::function<bool(std::uint64_t)> wanted);

  Executor& executor_;
  Device& device_;
  DeviceGeometry geometry_;
  std::map<std::uint64_t, std::unique_ptr<Sector>> changes_;  ///< by sector number
  std::vector<AlignedBuffer> spare_;                          ///< those of arrivals that are gone
  std::unordered_map<std::uint64_t, std::shared_ptr<Chunk>> chunks_;
  std::list<std::uint64_t> ages_;  ///< least recently used first
  using Expected = std::multimap<std::uint64_t, std::shared_ptr<Arrival>>;
  Expected expected_;  ///< by offset
  std::list<Expected::iterator> expected_order_;
  std::size_t expected_bytes_ = 0;
  std::uint64_t sequential_chunks_ = 0;
  std::uint64_t last_chunk_ = 0;
  std::uint64_t bytes_read_ = 0;
  Scope scope_;
};

}  // namespace corral::fsck
