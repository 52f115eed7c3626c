#include "fs/snapshot/old_data.h"

#include <algorithm>
#include <cstring>

#include "base/disk/transfer_check.h"
#include "base/ondisk/crc.h"

namespace corral::snapshot {

namespace {
/// A writer need not wait for the store until so many chunks (32 MiB) wait for it.
constexpr std::size_t kMostChunksInMemory = 512;

bool is_all_zeros(std::span<const std::byte> bytes) {
  return bytes.front() == std::byte{} && std::memcmp(bytes.data(), bytes.data() + 1, bytes.size() - 1) == 0;
}
}  // namespace

OldData::OldData(Executor& executor, Device& live, std::unique_ptr<Store> store, std::uint64_t limit_bytes)
    : live_(live),
      geometry_(live.geometry()),
      store_(std::move(store)),
      limit_bytes_(limit_bytes),
      changed_(executor),
      writing_(executor) {
  geometry_.read_only = true;
}

const OldData::Saved* OldData::find(std::uint64_t chunk) const {
  const auto region = regions_.find(region_of(chunk));
  if (region == regions_.end()) return nullptr;
  const auto found = std::ranges::lower_bound(region->second, chunk % kRegionChunks, {}, &Saved::index);
  return found != region->second.end() && found->index == chunk % kRegionChunks ? &*found : nullptr;
}

ChunkSet OldData::saved_in(std::uint64_t region) const {
  ChunkSet set;
  if (const auto found = regions_.find(region); found != regions_.end())
    for (const Saved& saved : found->second)
      set.add(saved.index);
  return set;
}

void OldData::exclude(ByteRange range) {
  std::uint64_t begin = range.offset;
  std::uint64_t end = range.end();
  for (auto next = excluded_.upper_bound(end); next != excluded_.begin() && std::prev(next)->second >= begin;) {
    begin = std::min(begin, std::prev(next)->first);
    end = std::max(end, std::prev(next)->second);
    excluded_.erase(std::prev(next));
  }
  excluded_.emplace(begin, end);
}

bool OldData::is_excluded(ByteRange range) const {
  const auto next = excluded_.lower_bound(range.end());
  return next != excluded_.begin() && std::prev(next)->second > range.offset;
}

Task<Result<>> OldData::save(std::uint64_t first_chunk, std::uint64_t end_chunk, ChunkSet skipped) {
  const auto is_done = [&](std::uint64_t chunk) {
    return skipped.contains(chunk) || chunk * kChunkBytes >= geometry_.size_bytes || find(chunk) != nullptr;
  };
  for (std::uint64_t chunk = first_chunk; chunk < end_chunk;) {
    if (is_done(chunk)) {
      ++chunk;
    } else if (being_read_.contains(chunk) || being_read_.size() + unwritten_.size() >= kMostChunksInMemory) {
      co_await changed_.wait();
    } else {
      std::uint64_t end = chunk;
      while (end < end_chunk && !is_done(end) && being_read_.insert(end).second)
        ++end;
      const Result<> saved = co_await save_run(chunk, end);
      being_read_.erase(being_read_.lower_bound(chunk), being_read_.lower_bound(end));
      changed_.notify_all();
      CO_TRY_VOID(saved);
    }
  }
  co_return Result<>{};
}

Task<Result<>> OldData::save_run(std::uint64_t first_chunk, std::uint64_t end_chunk) {
  std::vector<std::shared_ptr<AlignedBuffer>> buffers;
  std::vector<ReadSpan> spans;
  for (std::uint64_t chunk = first_chunk; chunk < end_chunk; ++chunk) {
    buffers.push_back(std::make_shared<AlignedBuffer>(bytes_of(chunk).length, false));
    spans.push_back(buffers.back()->span());
  }
  const Result<> all = co_await live_.read(first_chunk * kChunkBytes, spans);
  for (std::uint64_t chunk = first_chunk; chunk < end_chunk; ++chunk) {
    std::shared_ptr<AlignedBuffer> contents = std::move(buffers[chunk - first_chunk]);
    if (!all) {
      // A bad sector costs only its own chunk.
      const Result<> one = co_await live_.read(chunk * kChunkBytes, contents->span());
      if (!one) contents.reset();
    }
    CO_TRY_VOID(keep(chunk, std::move(contents)));
  }
  co_return Result<>{};
}

/// `contents` is null for a chunk that could not be read. Zeros take no space, which spares new journals and
/// preallocated images.
Result<> OldData::keep(std::uint64_t chunk, std::shared_ptr<AlignedBuffer> contents) {
  if (saved_chunks_ * kChunkBytes >= kMostSavedBytes)
    return fail(ENOSPC, "the nodes have overwritten {} GiB, which is the most that a snapshot can save",
                kMostSavedBytes >> 30);
  Saved saved{.place = places_,
              .crc = 0,
              .index = static_cast<std::uint16_t>(chunk % kRegionChunks),
              .copy = Copy::lost,
              .was_excluded = is_excluded(bytes_of(chunk))};
  if (contents) saved.copy = is_all_zeros(contents->span()) ? Copy::zeros : Copy::stored;
  if (saved.copy == Copy::stored) {
    if (stored_bytes() + kChunkBytes > limit_bytes_)
      return fail(ENOSPC, "its store has reached the limit of {} MiB; raise that with --store-size",
                  limit_bytes_ >> 20);
    saved.crc = ondisk::crc32c(contents->span());
    writing_.spawn(write_to_store(places_++, std::move(contents)));
  }
  std::vector<Saved>& region = regions_[region_of(chunk)];
  region.insert(std::ranges::lower_bound(region, saved.index, {}, &Saved::index), saved);
  ++saved_chunks_;
  return {};
}

Task<void> OldData::write_to_store(std::uint32_t place, std::shared_ptr<AlignedBuffer> contents) {
  unwritten_.emplace(place, contents);
  const Result<> written = co_await store_->write(place, std::move(contents));
  unwritten_.erase(place);
  changed_.notify_all();
  if (!written && on_store_failure) on_store_failure(written.error());
}

Task<Result<>> OldData::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  CO_TRY_VOID(check_read(*this, offset_bytes, spans));
  for (const ReadSpan& span : spans) {
    CO_TRY_VOID(co_await read_range({offset_bytes, span.size()}, span));
    offset_bytes += span.size();
  }
  co_return Result<>{};
}

/// The index is consulted after the device was read, because a chunk can be saved and overwritten meanwhile.
Task<Result<>> OldData::read_range(ByteRange range, ReadSpan into) {
  bool is_all_saved = true;
  for (std::uint64_t chunk = range.first_chunk(); chunk < range.end_chunk(); ++chunk)
    is_all_saved &= find(chunk) != nullptr;
  if (!is_all_saved) CO_TRY_VOID(co_await live_.read(range.offset, into));
  for (std::uint64_t chunk = range.first_chunk(); chunk < range.end_chunk(); ++chunk) {
    const ByteRange part = range.part_in(chunk);
    CO_TRY_VOID(co_await restore(chunk, part, into.subspan(part.offset - range.offset, part.length)));
  }
  co_return Result<>{};
}

/// Leaves `into` as it is if the chunk is not saved.
Task<Result<>> OldData::restore(std::uint64_t chunk, ByteRange part, ReadSpan into) {
  const Saved* found = find(chunk);
  if (is_excluded(part) && (found == nullptr || found->was_excluded))
    co_return fail_device(EIO, "byte {} belongs to a file that corral map has mapped since the snapshot was taken",
                          part.offset);
  if (found == nullptr) co_return Result<>{};
  const Saved saved = *found;
  if (saved.copy == Copy::lost)
    co_return fail_device(EIO, "byte {} of the disk was unreadable when it had to be saved", part.offset);
  if (saved.copy == Copy::zeros) {
    std::ranges::fill(into, std::byte{});
    co_return Result<>{};
  }
  std::shared_ptr<AlignedBuffer> contents;
  if (const auto waiting = unwritten_.find(saved.place); waiting != unwritten_.end()) {
    contents = waiting->second;
  } else {
    contents = std::make_shared<AlignedBuffer>(bytes_of(chunk).length, false);
    const Result<> loaded = co_await store_->read(saved.place, contents);
    if (!loaded) co_return fail_device(EIO, "cannot read the snapshot's store: {}", loaded.error().describe());
    if (ondisk::crc32c(contents->span()) != saved.crc)
      co_return fail_device(EIO, "the snapshot's store has returned wrong data; check its disk");
  }
  std::ranges::copy(contents->span().subspan(part.offset % kChunkBytes, part.length), into.begin());
  co_return Result<>{};
}

}  // namespace corral::snapshot
