#include "fs/fsck/salvage_device.h"

#include <algorithm>

#include "base/disk/bad_sectors.h"
#include "base/memory/aligned_buffer.h"

namespace corral::fsck {

bool SalvageDevice::has_bad_sector(std::uint64_t offset_bytes, std::uint64_t size_bytes) const {
  const auto next = bad_.lower_bound(offset_bytes);
  return next != bad_.end() && *next < offset_bytes + size_bytes;
}

Task<Result<>> SalvageDevice::salvage_sector(std::uint64_t offset_bytes, ReadSpan sector) {
  if (bad_.contains(offset_bytes)) {
    std::ranges::fill(sector, std::byte{0});
    co_return Result<>{};
  }
  CO_TRY(const bool readable, co_await read_sector(device_, offset_bytes, sector));
  if (readable) co_return Result<>{};
  if (bad_.size() * sector.size() >= kMostBadBytes)
    co_return fail_device(EIO,
                          "more than {} KiB cannot be read: check the paths to all disks under the volume, or copy it "
                          "to a healthy disk and repair the copy",
                          kMostBadBytes >> 10);
  bad_.insert(offset_bytes);
  co_return Result<>{};
}

/// Halves a failing read until it has found the sectors.
Task<Result<>> SalvageDevice::salvage(std::uint64_t offset_bytes, ReadSpan span) {
  const std::size_t sector_bytes = geometry().sector_bytes;
  if (span.size() == sector_bytes) co_return co_await salvage_sector(offset_bytes, span);
  if (!has_bad_sector(offset_bytes, span.size())) {
    const Result<> whole = co_await device_.read(offset_bytes, span);
    if (whole || span.empty() || !may_be_bad_sector(whole.error())) co_return whole;
  }
  const std::size_t half = span.size() / sector_bytes / 2 * sector_bytes;
  CO_TRY_VOID(co_await salvage(offset_bytes, span.first(half)));
  co_return co_await salvage(offset_bytes + half, span.subspan(half));
}

Task<Result<>> SalvageDevice::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  for (const ReadSpan span : spans) {
    CO_TRY_VOID(co_await salvage(offset_bytes, span));
    offset_bytes += span.size();
  }
  co_return Result<>{};
}

Task<Result<>> SalvageDevice::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) {
  std::uint64_t end = offset_bytes;
  for (const WriteSpan span : spans)
    end += span.size();
  CO_TRY_VOID(co_await device_.write(offset_bytes, spans, mode));
  bad_.erase(bad_.lower_bound(offset_bytes), bad_.lower_bound(end));
  co_return Result<>{};
}

Task<Result<>> SalvageDevice::check_still_bad() {
  AlignedBuffer sector(geometry().sector_bytes, false);
  for (const std::uint64_t offset : bad_) {
    CO_TRY(const bool readable, co_await read_sector(device_, offset, sector.span()));
    if (readable)
      co_return fail_device(EIO,
                            "the sector at byte {} was unreadable and is readable now, so the repairs were not "
                            "written: check the paths to the disk, and run the check again",
                            offset);
  }
  co_return Result<>{};
}

}  // namespace corral::fsck
