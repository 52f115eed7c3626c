/// The device as it was at the cut. A saved chunk comes from the store, and any other from the live device.
///
/// This is right only for chunks that were in use at the cut (free_chunks.h), and only as long as no writer has
/// abandoned the snapshot (record.h). The server checks both.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <unordered_map>
#include <vector>

#include "base/async/sync.h"
#include "base/disk/device.h"
#include "fs/snapshot/chunks.h"
#include "fs/snapshot/store.h"

namespace corral::snapshot {

class OldData final : public Device {
 public:
  /// The index takes 12 bytes of memory for each chunk, and so 96 MiB for this much.
  static constexpr std::uint64_t kMostSavedBytes = std::uint64_t{512} << 30;

  /// `live` keeps the memory of its transfers, and outlives this object. Destroying it ends all work at once.
  OldData(Executor& executor, Device& live, std::unique_ptr<Store> store, std::uint64_t limit_bytes);

  /// Returns when the chunks, which are in one region, may be overwritten. An unreadable chunk is lost to the
  /// snapshot, because writers always win. Fails with ENOSPC if the store would pass its limit.
  Task<Result<>> save(std::uint64_t first_chunk, std::uint64_t end_chunk, ChunkSet skipped);
  /// Reads of the range fail from now on, except in chunks that are saved already.
  void exclude(ByteRange range);
  std::size_t count_in(std::uint64_t region) const {
    return regions_.contains(region) ? regions_.at(region).size() : 0;
  }
  ChunkSet saved_in(std::uint64_t region) const;
  std::uint64_t stored_bytes() const { return places_ * kChunkBytes; }
  /// The store has refused a chunk that writers were already allowed to overwrite. It must not destroy this object.
  std::function<void(const Error& error)> on_store_failure;

  const std::string& name() const override { return live_.name(); }
  const DeviceGeometry& geometry() const override { return geometry_; }
  using Device::read;
  using Device::write;
  Task<Result<>> read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) override;
  Task<Result<>> write(std::uint64_t, std::span<const WriteSpan>, WriteMode) override { co_return fail(EROFS); }
  Task<Result<>> discard(std::uint64_t, std::uint64_t) override { co_return fail(EROFS); }
  Task<Result<>> flush() override { co_return Result<>{}; }

 private:
  enum class Copy : std::uint8_t { stored, zeros, lost };
  struct Saved {
    std::uint32_t place;
    std::uint32_t crc;    ///< the kernel can drop a page whose write-back has failed, and return zeros later
    std::uint16_t index;  ///< in its region
    Copy copy;
    bool was_excluded;  ///< a part of it was excluded before it was read
  };
  const Saved* find(std::uint64_t chunk) const;
  bool is_excluded(ByteRange range) const;
  ByteRange bytes_of(std::uint64_t chunk) const { return ByteRange{0, geometry_.size_bytes}.part_in(chunk); }
  Task<Result<>> save_run(std::uint64_t first_chunk, std::uint64_t end_chunk);
  Result<> keep(std::uint64_t chunk, std::shared_ptr<AlignedBuffer> contents);
  Task<void> write_to_store(std::uint32_t place, std::shared_ptr<AlignedBuffer> contents);
  Task<Result<>> read_range(ByteRange range, ReadSpan into);
  Task<Result<>> restore(std::uint64_t chunk, ByteRange part, ReadSpan into);

  Device& live_;
  DeviceGeometry geometry_;
  std::unique_ptr<Store> store_;
  const std::uint64_t limit_bytes_;
  std::unordered_map<std::uint64_t, std::vector<Saved>> regions_;  ///< each is sorted
  std::uint64_t saved_chunks_ = 0;
  std::uint32_t places_ = 0;
  std::map<std::uint64_t, std::uint64_t> excluded_;  ///< disjoint byte ranges, as start and end
  std::set<std::uint64_t> being_read_;
  std::unordered_map<std::uint32_t, std::shared_ptr<AlignedBuffer>> unwritten_;  ///< by place
  Signal changed_;
  Scope writing_;
};

}  // namespace corral::snapshot
