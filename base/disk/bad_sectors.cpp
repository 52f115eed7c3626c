#include "base/disk/bad_sectors.h"

#include <algorithm>

#include "base/check.h"
#include "base/memory/aligned_buffer.h"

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

/// A mount acts on the result at once, and its path may be failing at random. So it wants more evidence than a tool.
Task<Result<>> read_volume_block(Device& device, std::uint64_t block, ReadSpan bytes) {
  constexpr int kVerdicts = 3;
  const Result<> read = co_await device.read(block * bytes.size(), bytes);
  if (read || !may_be_bad_sector(read.error())) co_return read;
  AlignedBuffer sector(device.geometry().sector_bytes, false);
  int verdicts = 0;
  for (std::size_t at = 0; at < bytes.size() && verdicts < kVerdicts;) {
    const Result<bool> good = co_await read_sector(device, block * bytes.size() + at, sector.span());
    if (!good || (*good && verdicts != 0)) co_return read;
    if (*good)
      at += sector.size();
    else
      ++verdicts;
  }
  if (verdicts == 0) co_return read;
  co_return fail_corrupt("block {} has a bad sector: {}", block, read.error().describe());
}

}  // namespace corral
