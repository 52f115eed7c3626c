#include "offline/bad_sectors.h"

#include <algorithm>

#include "base/aligned_buffer.h"
#include "base/check.h"

namespace corral {

namespace {

constexpr int kReadsOfBadSector = 3;
/// The control read is near the sector, because a logical volume can lose one of its disks and keep the others.
constexpr std::uint64_t kControlDistanceBytes = 128 << 10;

Task<bool> serves_reads_near(Device& device, std::uint64_t offset_bytes) {
  AlignedBuffer sector(device.geometry().sector_bytes, false);
  const std::uint64_t after = offset_bytes + kControlDistanceBytes;
  if (after + sector.size() <= device.geometry().size_bytes) {
    if (const Result<> read = co_await device.read(after, sector.span()); read) co_return true;
  }
  if (offset_bytes < kControlDistanceBytes) co_return false;
  const Result<> read = co_await device.read(offset_bytes - kControlDistanceBytes, sector.span());
  co_return read.has_value();
}

}  // namespace

/// Linux reports a medium error as ENODATA and a protection error as EILSEQ (blk_errors in block/blk-core.c). Our iSCSI
/// initiator reports both as EIO (scsi::error_code()).
bool may_be_bad_sector(const Error& error) {
  return error.kind() == ErrorKind::device &&
         (error.code() == ENODATA || error.code() == EILSEQ || error.code() == EIO);
}

Task<Result<bool>> read_sector(Device& device, std::uint64_t offset_bytes, ReadSpan sector) {
  CHECK_INVARIANT(sector.size() == device.geometry().sector_bytes);
  for (int attempt = 0; attempt < kReadsOfBadSector; ++attempt) {
    const Result<> read = co_await device.read(offset_bytes, sector);
    if (read) co_return true;
    if (!may_be_bad_sector(read.error())) co_return std::unexpected(read.error());
    if (!co_await serves_reads_near(device, offset_bytes)) co_return std::unexpected(read.error());
  }
  std::ranges::fill(sector, std::byte{0});
  co_return false;
}

}  // namespace corral
