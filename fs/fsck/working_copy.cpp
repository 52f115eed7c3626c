#include "fs/fsck/working_copy.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/check.h"

namespace corral::fsck {

WorkingCopy::WorkingCopy(Executor& executor, Device& device)
    : executor_(executor), device_(device), geometry_(device.geometry()), scope_(executor) {
  geometry_.read_only = false;
  CHECK_INVARIANT(geometry_.sector_bytes % kSectorBytes == 0);
}

WorkingCopy::Arrival::Arrival(WorkingCopy& copy, std::uint64_t offset, std::size_t buffer_bytes)
    : spare(copy.spare_), offset_bytes(offset), ready(copy.executor_) {
  const auto fitting = std::ranges::find(spare, buffer_bytes, &AlignedBuffer::size);
  if (fitting == spare.end()) {
    buffer = AlignedBuffer(buffer_bytes, false);
  } else {
    buffer = std::move(*fitting);
    spare.erase(fitting);
  }
  bytes = buffer.span();
}

void WorkingCopy::overlay(std::uint64_t offset_bytes, std::span<std::byte> bytes) const {
  const std::uint64_t first = offset_bytes / kSectorBytes;
  const std::uint64_t end = (offset_bytes + bytes.size() + kSectorBytes - 1) / kSectorBytes;
  for (auto change = changes_.lower_bound(first); change != changes_.end() && change->first < end; ++change) {
    const std::uint64_t sector_begin = change->first * kSectorBytes;
    const std::uint64_t begin = std::max(sector_begin, offset_bytes);
    const std::uint64_t stop = std::min(sector_begin + kSectorBytes, offset_bytes + bytes.size());
    std::memcpy(bytes.data() + (begin - offset_bytes), change->second->data() + (begin - sector_begin), stop - begin);
  }
}

Task<Result<>> WorkingCopy::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  CO_TRY_VOID(co_await device_.read(offset_bytes, spans));
  for (ReadSpan span : spans) {
    overlay(offset_bytes, span);
    bytes_read_ += span.size();
    offset_bytes += span.size();
  }
  co_return Result<>{};
}

Task<Result<>> WorkingCopy::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode) {
  for (WriteSpan span : spans) {
    if (offset_bytes + span.size() > geometry_.size_bytes)
      co_return fail_device(ENOSPC, "{}: write past the end at byte {}", name(), offset_bytes);
    put(offset_bytes, span);
    offset_bytes += span.size();
  }
  co_return Result<>{};
}

void WorkingCopy::put(std::uint64_t offset_bytes, std::span<const std::byte> bytes) {
  CHECK_INVARIANT(offset_bytes % kSectorBytes == 0 && bytes.size() % kSectorBytes == 0);
  CHECK_INVARIANT(offset_bytes + bytes.size() <= geometry_.size_bytes);
  for (std::size_t at = 0; at < bytes.size(); at += kSectorBytes) {
    auto& sector = changes_[(offset_bytes + at) / kSectorBytes];
    if (!sector) sector = std::make_unique<Sector>();
    std::memcpy(sector->data(), bytes.data() + at, kSectorBytes);
    auto chunk = chunks_.find((offset_bytes + at) / kChunkBytes);
    // A chunk that is still being read takes the changes over when it has arrived.
    if (chunk != chunks_.end() && chunk->second->loaded)
      std::memcpy(chunk->second->bytes.data() + (offset_bytes + at) % kChunkBytes, bytes.data() + at, kSectorBytes);
  }
}

bool WorkingCopy::changes(std::uint64_t offset_bytes, std::uint64_t size_bytes) const {
  const auto change = changes_.lower_bound(offset_bytes / kSectorBytes);
  return change != changes_.end() && change->first * kSectorBytes < offset_bytes + size_bytes;
}

Task<void> WorkingCopy::load(std::shared_ptr<Arrival> arrival) {
  arrival->outcome = co_await device_.read(arrival->offset_bytes, arrival->bytes);
  overlay(arrival->offset_bytes, arrival->bytes);
  bytes_read_ += arrival->bytes.size();
  arrival->loaded = true;
  arrival->ready.set();
}

std::shared_ptr<WorkingCopy::Chunk> WorkingCopy::chunk_for(std::uint64_t number) {
  auto known = chunks_.find(number);
  if (known != chunks_.end()) {
    ages_.splice(ages_.end(), ages_, known->second->age);
    return known->second;
  }
  while (chunks_.size() >= kCachedChunks) {
    chunks_.erase(ages_.front());
    ages_.pop_front();
  }
  auto chunk = std::make_shared<Chunk>(*this, number * kChunkBytes, kChunkBytes);
  const std::uint64_t whole = geometry_.size_bytes / geometry_.sector_bytes * geometry_.sector_bytes;
  chunk->bytes = chunk->bytes.first(std::min(kChunkBytes, whole - chunk->offset_bytes));
  chunk->age = ages_.insert(ages_.end(), number);
  chunks_.emplace(number, chunk);
  scope_.spawn(load(chunk));
  return chunk;
}

void WorkingCopy::expect(std::uint64_t offset_bytes, std::size_t size_bytes) {
  const std::uint64_t unit = geometry_.sector_bytes;
  if (offset_bytes % unit != 0 || size_bytes % unit != 0 || offset_bytes + size_bytes > geometry_.size_bytes) return;
  if (size_bytes > kExpectedBytes || chunks_.contains(offset_bytes / kChunkBytes) ||
      find_expected(offset_bytes, size_bytes))
    return;
  if (expected_bytes_ + size_bytes > kExpectedBytes) {
    // The indirect blocks of a large file must not push out the bitmaps and dinodes that are needed after it.
    expected_order_.sort(
        [](Expected::iterator a, Expected::iterator b) { return a->second->fetched && !b->second->fetched; });
    forget_expected(kExpectedBytes - std::max(size_bytes, kExpectedBytes / 8));
  }
  const auto arrival = std::make_shared<Arrival>(*this, offset_bytes, size_bytes);
  expected_order_.push_back(expected_.emplace(offset_bytes, arrival));
  expected_bytes_ += size_bytes;
  scope_.spawn(load(arrival));
}

void WorkingCopy::forget_expected(std::size_t kept_bytes) {
  for (; expected_bytes_ > kept_bytes; expected_order_.pop_front()) {
    expected_bytes_ -= expected_order_.front()->second->bytes.size();
    expected_.erase(expected_order_.front());
  }
}

std::shared_ptr<WorkingCopy::Arrival> WorkingCopy::find_expected(std::uint64_t offset_bytes,
                                                                 std::size_t size_bytes) const {
  const auto behind = expected_.upper_bound(offset_bytes);
  if (behind == expected_.begin()) return nullptr;
  const auto& [begin, arrival] = *std::prev(behind);
  return offset_bytes + size_bytes <= begin + arrival->bytes.size() ? arrival : nullptr;
}

void WorkingCopy::read_ahead(std::uint64_t number) {
  if (number == last_chunk_) return;
  sequential_chunks_ = number == last_chunk_ + 1 ? sequential_chunks_ + 1 : 0;
  last_chunk_ = number;
  if (sequential_chunks_ == 0) return;
  const std::uint64_t count = std::min(kLeastChunksAhead + sequential_chunks_ - 1, kCachedChunks - 2);
  for (std::uint64_t ahead = number + 1; ahead <= number + count; ++ahead) {
    if ((ahead + 1) * kChunkBytes > geometry_.size_bytes) return;
    chunk_for(ahead);
  }
}

Task<Result<>> WorkingCopy::fetch(std::uint64_t offset_bytes, std::span<std::byte> into) {
  CHECK_INVARIANT(offset_bytes + into.size() <= geometry_.size_bytes);
  if (const std::shared_ptr<Arrival> expected = find_expected(offset_bytes, into.size())) {
    if (!expected->loaded) co_await expected->ready.wait();
    std::memcpy(into.data(), expected->bytes.data() + (offset_bytes - expected->offset_bytes), into.size());
    overlay(offset_bytes, into);  // what was put() since it arrived
    expected->fetched |= offset_bytes + into.size() == expected->offset_bytes + expected->bytes.size();
    co_return expected->outcome;
  }
  while (!into.empty()) {
    const std::uint64_t number = offset_bytes / kChunkBytes;
    const std::size_t within = offset_bytes % kChunkBytes;
    std::shared_ptr<Chunk> chunk = chunk_for(number);
    read_ahead(number);
    if (!chunk->loaded) co_await chunk->ready.wait();
    if (!chunk->outcome) co_return chunk->outcome;
    const std::size_t bytes = std::min(chunk->bytes.size() - within, into.size());
    std::memcpy(into.data(), chunk->bytes.data() + within, bytes);
    into = into.subspan(bytes);
    offset_bytes += bytes;
  }
  co_return Result<>{};
}

Task<Result<>> WorkingCopy::write_run(std::uint64_t first_sector, std::uint64_t sectors) {
  // Whole sectors of the device, whatever their size.
  const std::uint64_t unit = geometry_.sector_bytes;
  const std::uint64_t begin = first_sector * kSectorBytes / unit * unit;
  const std::uint64_t end = ((first_sector + sectors) * kSectorBytes + unit - 1) / unit * unit;
  AlignedBuffer buffer(end - begin, false);
  if (unit > kSectorBytes) CO_TRY_VOID(co_await device_.read(begin, buffer.span()));
  overlay(begin, buffer.span());
  co_return co_await device_.write(begin, buffer.span(), WriteMode::cached);
}

Task<Result<>> WorkingCopy::write_sectors(std::function<bool(std::uint64_t)> wanted) {
  constexpr std::uint64_t kMostSectors = (1 << 20) / kSectorBytes;
  auto change = changes_.begin();
  while (change != changes_.end()) {
    const std::uint64_t first = change->first;
    if (!wanted(first * kSectorBytes)) {
      ++change;
      continue;
    }
    std::uint64_t count = 0;
    while (change != changes_.end() && change->first == first + count && count < kMostSectors &&
           wanted(change->first * kSectorBytes)) {
      ++count;
      ++change;
    }
    CO_TRY_VOID(co_await write_run(first, count));
  }
  co_return co_await device_.flush();
}

Task<Result<>> WorkingCopy::write_ahead(std::function<bool(std::uint64_t)> is_wanted) {
  if (std::ranges::none_of(changes_, [&](const auto& change) { return is_wanted(change.first * kSectorBytes); }))
    co_return Result<>{};
  co_return co_await write_sectors(std::move(is_wanted));
}

Task<Result<>> WorkingCopy::commit(std::function<bool(std::uint64_t)> is_derived) {
  if (changes_.empty()) co_return Result<>{};
  CO_TRY_VOID(co_await write_sectors([&is_derived](std::uint64_t offset) { return !is_derived(offset); }));
  CO_TRY_VOID(co_await write_sectors(is_derived));
  changes_.clear();
  forget_expected(0);  // from before
  co_return Result<>{};
}

void WorkingCopy::drop_changes() {
  changes_.clear();
  forget_expected(0);
  chunks_.clear();
  ages_.clear();
}

Task<void> WorkingCopy::close() {
  co_await scope_.join();
}

}  // namespace corral::fsck
