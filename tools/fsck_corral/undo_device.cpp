#include "tools/fsck_corral/undo_device.h"

#include <algorithm>

#include "base/check.h"

namespace corral::undo {

namespace {
constexpr std::size_t kMostHeldBytes = 16 << 20;

/// fsck takes other kinds of error for damage of the volume, and continues.
std::unexpected<Error> stopping(const Error& error) {
  return fail_device(EIO, "{}", error.describe());
}
}  // namespace

Task<Result<>> UndoDevice::record_hashes(RecordType type, std::uint64_t offset_bytes, std::uint64_t size_bytes) {
  AlignedBuffer buffer(kMostExtentBytes, false);
  for (std::uint64_t done = 0; done < size_bytes; done += kMostExtentBytes) {
    const auto part = buffer.span().first(std::min<std::uint64_t>(kMostExtentBytes, size_bytes - done));
    CO_TRY_VOID(co_await disk_.read(offset_bytes + done, part));
    CO_TRY_VOID(file_.append({.type = type,
                              .offset_bytes = offset_bytes + done,
                              .size_bytes = static_cast<std::uint32_t>(part.size()),
                              .hashes = {combine(hash_units(part))}}));
  }
  co_return Result<>{};
}

/// A mount changes no metadata without writing to its journal first. Corral also writes a log header when it mounts
/// read-write (Journal::show_use()), and the kernel when it unmounts (gfs2_make_fs_ro() in fs/gfs2/super.c, through
/// gfs2_log_shutdown()). Journals that the repair creates or clears are covered by the records of those writes.
Task<Result<>> UndoDevice::record_identity(ondisk::Geometry geometry, std::vector<JournalMap> journals) {
  CHECK_INVARIANT(!std::exchange(has_identity_, true));
  CO_TRY_VOID(co_await record_hashes(RecordType::superblock, geometry.offset_bytes(geometry.superblock()),
                                     geometry.block_size()));
  for (const JournalMap& journal : journals)
    for (const JournalMap::Extent& extent : journal.extents())
      CO_TRY_VOID(co_await record_hashes(RecordType::journal, geometry.offset_bytes(extent.start),
                                         std::uint64_t{extent.length} * geometry.block_size()));
  co_return file_.commit();
}

/// Appends one record for each run of readable or of bad sectors.
Task<Result<>> UndoDevice::save(std::uint64_t offset_bytes, WriteSpan after) {
  AlignedBuffer before(after.size(), false);
  CO_TRY_VOID(co_await disk_.read(offset_bytes, before.span()));
  const std::size_t sector = geometry().sector_bytes;
  for (std::size_t at = 0, size = 0; at < after.size(); at += size) {
    const bool bad = disk_.has_bad_sector(offset_bytes + at, sector);
    size = sector;
    while (at + size < after.size() && size < kMostExtentBytes &&
           disk_.has_bad_sector(offset_bytes + at + size, sector) == bad)
      size += sector;
    CO_TRY_VOID(file_.append({.type = bad ? RecordType::write_over_bad_sectors : RecordType::write,
                              .offset_bytes = offset_bytes + at,
                              .size_bytes = static_cast<std::uint32_t>(size),
                              .hashes = hash_units(after.subspan(at, size)),
                              .before = {before.data() + at, before.data() + at + size},
                              .follows_flush = std::exchange(flushed_, false)}));
  }
  co_return Result<>{};
}

Task<Result<>> UndoDevice::save_and_write_held() {
  for (const auto& [offset, bytes] : held_)
    CO_TRY_VOID(co_await save(offset, bytes.span()));
  CO_TRY_VOID(file_.commit());
  has_written_ = true;
  for (const auto& [offset, bytes] : held_)
    CO_TRY_VOID(co_await disk_.write(offset, bytes.span(), WriteMode::cached));
  co_return Result<>{};
}

Task<Result<>> UndoDevice::release_held() {
  CHECK_INVARIANT(busy_.locked());
  if (!held_.empty() && !failure_) {
    if (const Result<> done = co_await save_and_write_held(); !done) failure_ = done.error();
  }
  held_.clear();
  held_bytes_ = 0;
  co_return failure_ ? Result<>(stopping(*failure_)) : Result<>{};
}

Task<Result<>> UndoDevice::flush_held() {
  CO_TRY_VOID(co_await release_held());
  flushed_ = true;
  co_return co_await device_.flush();
}

bool UndoDevice::holds(std::uint64_t offset_bytes, std::uint64_t size_bytes) const {
  const auto next = held_.lower_bound(offset_bytes + size_bytes);
  return next != held_.begin() && std::prev(next)->first + std::prev(next)->second.size() > offset_bytes;
}

/// Reads fail after a failure too. Otherwise a read that has released the held writes would look like a bad sector.
Task<Result<>> UndoDevice::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  std::uint64_t size_bytes = 0;
  for (const ReadSpan span : spans)
    size_bytes += span.size();
  if (failure_ || holds(offset_bytes, size_bytes)) {
    const Mutex::Guard guard = co_await busy_.lock();
    CO_TRY_VOID(co_await release_held());
  }
  co_return co_await device_.read(offset_bytes, spans);
}

Task<Result<>> UndoDevice::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) {
  CHECK_INVARIANT(has_identity_);
  std::size_t size_bytes = 0;
  for (const WriteSpan span : spans)
    size_bytes += span.size();
  if (size_bytes == 0) co_return Result<>{};
  AlignedBuffer bytes(size_bytes, false);
  for (std::byte* next = bytes.data(); const WriteSpan span : spans)
    next = std::ranges::copy(span, next).out;
  const Mutex::Guard guard = co_await busy_.lock();
  if (failure_ || held_bytes_ >= kMostHeldBytes || holds(offset_bytes, size_bytes))
    CO_TRY_VOID(co_await release_held());
  held_.emplace(offset_bytes, std::move(bytes));
  held_bytes_ += size_bytes;
  if (mode == WriteMode::write_through) co_return co_await flush_held();
  co_return Result<>{};
}

Task<Result<>> UndoDevice::flush() {
  const Mutex::Guard guard = co_await busy_.lock();
  co_return co_await flush_held();
}

}  // namespace corral::undo
