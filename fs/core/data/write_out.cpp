#include "fs/core/data/write_out.h"

#include <algorithm>
#include <cstring>
#include <vector>

#include "base/disk/thin_pool.h"
#include "base/first_error.h"
#include "base/memory/memory_reserve.h"

namespace corral {

namespace {
/// An inode with so much waiting data has its finished chunks written.
constexpr std::uint64_t kStreamBytes = 8u << 20;
/// So many inodes with waiting data make a commit long, and each takes memory while it is written.
constexpr std::uint64_t kManyInodes = 8192;
/// A disk can become slow at any time, as when its cache fills. These chunks then take 0.13 s at 500 IOPS.
constexpr std::uint64_t kMostChunksOfShortBacklog = 64;
constexpr std::size_t kZeroBytes = 256u << 10;
constexpr Duration kLeastAgingPause = std::chrono::seconds(1);
/// Memory kept for data to come, as long as there is dirty data.
constexpr std::size_t kKeptBytes = 64u << 20;
}  // namespace

WriteOut::WriteOut(Volume& volume, std::uint64_t limit_bytes)
    : volume_(volume),
      limit_bytes_(limit_bytes),
      buffers_(kKeptBytes),
      zeros_(kZeroBytes),
      progress_(volume.executor),
      tasks_(volume.executor) {}

WriteOut::~WriteOut() {
  while (!dirty_.empty())
    dirty_.front().abandon();
}

DirtyData& WriteOut::of(Inode& inode) {
  if (!inode.dirty) {
    inode.dirty = std::make_shared<DirtyData>(*this, inode);
    dirty_.push_back(*inode.dirty);
  }
  return *inode.dirty;
}

Result<> WriteOut::may_write() const {
  if (volume_.withdrawn) return fail(EIO, "the filesystem has withdrawn: {}", volume_.withdraw_reason);
  return {};
}

Task<void> WriteOut::write(DirtyData& dirty, DataWrite what) {
  const DirtyData::Use use(dirty);
  const std::uint64_t bytes = bytes_in(what.range);
  const bool is_buffered = what.buffered_chunks != 0;
  in_flight_bytes_ += bytes;
  chunks_in_flight_ += what.buffered_chunks;
  if (is_buffered)
    rate_.began(volume_.executor.now());
  else
    unbuffered_bytes_ += bytes;
  Result<> result = may_write();
  if (result) result = co_await write_to_device(dirty, what);
  if (is_pool_full(result)) {
    ++volume_.pool_refusals;
    if (dirty.is_ordered_and_awaited(what.range) && co_await cover_stale_blocks(dirty, what.range))
      dirty.release_commit(what.range);
  }
  if (is_buffered)
    rate_.ended(volume_.executor.now(), bytes, what.buffered_chunks);
  else
    unbuffered_bytes_ -= bytes;
  chunks_in_flight_ -= what.buffered_chunks;
  in_flight_bytes_ -= bytes;
  dirty.finish(what.range, result);
  if (dirty.is_refused() && !std::exchange(retrying_, true)) tasks_.spawn(retry_refused());
  progress_.notify_all();
}

Task<Result<>> WriteOut::write_to_device(DirtyData& dirty, DataWrite what) {
  const FileRange range = what.range;
  const std::uint64_t offset = volume_.geometry.offset_bytes(dirty.device_block(range));
  // The device may unmap what it zeroes.
  if (device_zeroes_ && !volume_.options.provision && dirty.is_zeros(range)) {
    Result<> zeroed = co_await volume_.device.write_zeros(offset, bytes_in(range));
    if (zeroed || zeroed.error().code() != EOPNOTSUPP) co_return zeroed;
    device_zeroes_ = false;
  }
  const std::vector<WriteSpan> spans = dirty.spans(range);
  Device& device = what.is_awaited ? volume_.device : volume_.device.background();
  co_return co_await device.write(offset, spans, WriteMode::cached);
}

/// Makes sure that each block of a refused direct write holds its new data or zeros. The caller gets ENOSPC, so those
/// are the file's final contents, and the commit may point to them. Blocks with old contents have their space in the
/// pool, so they can be written.
Task<Result<>> WriteOut::cover_stale_blocks(DirtyData& dirty, FileRange range) {
  CO_TRY_VOID(volume_.check_writable());
  const std::size_t size = block_size();
  AlignedBuffer on_disk(std::min<std::uint64_t>(kZeroBytes, bytes_in(range)), false);
  std::uint64_t offset = volume_.geometry.offset_bytes(dirty.device_block(range));
  for (WriteSpan rest : dirty.spans(range)) {
    while (!rest.empty()) {
      const WriteSpan data = rest.first(std::min(rest.size(), on_disk.size()));
      CO_TRY_VOID(co_await volume_.device.read(offset, on_disk.span().first(data.size())));
      for (std::size_t at = 0; at < data.size(); at += size, offset += size) {
        const auto holds = [&](const std::byte* bytes) { return std::memcmp(on_disk.data() + at, bytes, size) == 0; };
        if (holds(data.data() + at) || holds(zeros_.data())) continue;
        CO_TRY_VOID(may_write());
        CO_TRY_VOID(co_await volume_.device.write(offset, data.subspan(at, size), WriteMode::cached));
      }
      rest = rest.subspan(data.size());
    }
  }
  co_return Result<>{};
}

bool WriteOut::has_refused_data() const {
  return retrying_ &&
         std::any_of(dirty_.begin(), dirty_.end(), [](const DirtyData& dirty) { return dirty.is_refused(); });
}

Task<void> WriteOut::retry_refused() {
  volume_.log.warning("{}: the thin pool is full: file data stays in memory", volume_.device.name());
  while (volume_.writable() && has_refused_data()) {
    co_await volume_.executor.sleep_for(kPoolRetryInterval);
    for (const auto& dirty : all_dirty())
      if (dirty->is_linked() && dirty->is_refused() && is_pool_full(co_await dirty->write_back())) break;
  }
  retrying_ = false;
}

Task<Result<>> WriteOut::make_room() {
  while (dirty_bytes_ >= cache_limit(limit_bytes_)) {
    if (in_flight_bytes_ == 0) start_all();
    // A shortage of memory makes a writer wait for the disk, but does not fail it.
    if (dirty_bytes_ < (in_flight_bytes_ == 0 ? limit_bytes_ : cache_limit(limit_bytes_))) break;
    if (in_flight_bytes_ == 0 && has_refused_data()) co_return fail_pool_full(volume_.device.name());
    if (in_flight_bytes_ == 0)
      co_return fail_device(EIO, "{}: {} bytes of file data cannot be written, and the cache is full",
                            volume_.device.name(), dirty_bytes_);
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    co_await progress_.wait_interruptibly();
  }
  co_return Result<>{};
}

void WriteOut::note_stamp(Inode& inode) {
  if (inode.stamp != 0 && !inode.among_stamped.is_linked()) stamped_.push_back(inode);
}

std::uint64_t WriteOut::paced_limit() {
  while (!stamped_.empty() && stamped_.front().stamp == 0)
    stamped_.pop_front();
  return rate_.limit_bytes(stamped_.empty() ? WriteRate::kLongBacklog : WriteRate::kShortBacklog, buffered_bytes(),
                           waiting_chunks_ + chunks_in_flight_);
}

Task<void> WriteOut::catch_up() {
  while (is_behind() && !CancellationToken::is_cancelled()) {
    if (!rate_.is_writing()) start_all();
    // Data whose write has failed waits for an fsync, and make_room() bounds it.
    if (!rate_.is_writing()) break;
    co_await progress_.wait_interruptibly();
  }
}

Task<void> WriteOut::catch_up(DirtyData& dirty) {
  const DirtyData::Use use(dirty);
  const auto exceeds_part = [&](std::uint64_t parts) {
    const std::uint64_t chunks = dirty.waiting_.size() + dirty.writing_.size();
    if (parts * chunks >= kMostChunksOfShortBacklog) return true;
    std::uint64_t bytes = dirty.waiting_bytes();
    for (const auto& [first, chunk] : dirty.writing_)
      bytes += bytes_in(chunk.range());
    return parts * bytes >= rate_.limit_bytes(WriteRate::kFileBacklog, bytes, chunks);
  };
  while (exceeds_part(2) && !CancellationToken::is_cancelled()) {
    dirty.start({});
    // Data whose write has failed waits for an fsync, and make_room() bounds it.
    if (dirty.writing_.empty() || !exceeds_part(1)) break;
    co_await dirty.changed_.wait_interruptibly();
  }
}

void WriteOut::relieve() {
  const std::uint64_t limit = std::min(limit_bytes_, paced_limit());
  if (idle_bytes() < limit / 2) relieve_at_bytes_ = 0;
  if (idle_bytes() < std::max(limit / 2, relieve_at_bytes_) && waiting_inodes_ < kManyInodes) return;
  std::vector<std::shared_ptr<DirtyData>> oldest;
  std::uint64_t bytes_left = idle_bytes();
  std::uint64_t inodes_left = waiting_inodes_;
  for (DirtyData& dirty : dirty_) {
    if (bytes_left <= limit / 4 && inodes_left <= kManyInodes / 2) break;
    if (dirty.waiting_bytes() == 0) continue;
    oldest.push_back(dirty.shared_from_this());
    bytes_left -= std::min(bytes_left, dirty.waiting_bytes());
    --inodes_left;
  }
  for (auto& dirty : oldest)
    dirty->start({});
  // What could not be started now, because older writes of the same blocks are in flight, is not tried at every turn.
  relieve_at_bytes_ = idle_bytes() + limit / 16;
}

std::vector<std::shared_ptr<DirtyData>> WriteOut::all_dirty() {
  std::vector<std::shared_ptr<DirtyData>> all;
  for (DirtyData& dirty : dirty_)
    all.push_back(dirty.shared_from_this());
  return all;
}

void WriteOut::start_all() {
  for (auto& dirty : all_dirty())
    dirty->start({});
}

void WriteOut::data_added(DirtyData& dirty, std::uint64_t file_bytes) {
  DirtyData::Use use(dirty);
  if (dirty.waiting_bytes() < kStreamBytes) dirty.stream_at_bytes_ = kStreamBytes;
  if (dirty.waiting_bytes() >= dirty.stream_at_bytes_ && dirty.streamed_bytes_ <= file_bytes) {
    const std::uint64_t waited = dirty.waiting_bytes();
    dirty.start({.only_full = true});
    if (dirty.waiting_bytes() >= kStreamBytes / 2) dirty.start({});
    dirty.streamed_bytes_ += waited - dirty.waiting_bytes();
    dirty.stream_at_bytes_ = dirty.waiting_bytes() + kStreamBytes;
  }
  relieve();
  if (!aging_ && dirty.oldest()) {
    aging_ = true;
    tasks_.spawn(write_aged());
  }
}

Task<void> WriteOut::write_aged() {
  const Duration age = volume_.options.commit_interval;
  for (;;) {
    std::optional<Time> oldest;
    for (DirtyData& dirty : dirty_)
      if (auto since = dirty.oldest(); since && (!oldest || *since < *oldest)) oldest = since;
    if (!oldest) break;
    co_await volume_.executor.sleep_until(std::max(*oldest + age, volume_.executor.now() + kLeastAgingPause));
    // Half the age: what would be due soon goes along, so that the disk is not woken for every chunk.
    for (auto& dirty : all_dirty())
      dirty->start({.since_before = volume_.executor.now() - age / 2});
  }
  aging_ = false;
  if (dirty_bytes_ == 0) buffers_.trim();
}

Task<Result<>> WriteOut::write_back_all() {
  start_all();
  FirstError errors;
  for (auto& dirty : all_dirty()) {
    // Its inode is not held over the waits for others: once nothing is left to write it may be freed.
    if (!dirty->is_linked()) continue;
    const Result<> written = co_await dirty->write_back();
    errors.check(written);
  }
  co_return errors.result();
}

}  // namespace corral
