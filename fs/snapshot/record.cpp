#include "fs/snapshot/record.h"

#include <algorithm>
#include <cstring>

#include "base/memory/aligned_buffer.h"
#include "base/ondisk/crc.h"
#include "base/ondisk/layout.h"

namespace corral::snapshot {

namespace {
constexpr std::uint32_t kSnapshotMagic = 0x434F5253;  // "CORS"

struct RecordBytes {
  ondisk::be32 magic;
  ondisk::be32 crc;  ///< CRC-32C of all that follows
  ondisk::be64 id;
  EndCause cause;
  std::array<char, 495> reason;  ///< padded with zeros
};
static_assert(sizeof(RecordBytes) == 512);

std::uint32_t checksum_of(const AlignedBuffer& sector) {
  return ondisk::crc32c(sector.span().first(sizeof(RecordBytes)).subspan(offsetof(RecordBytes, id)));
}
}  // namespace

Task<Result<Record>> read_record(Device& device) {
  AlignedBuffer sector(device.geometry().sector_bytes);
  CO_TRY_VOID(co_await device.read(kRecordOffsetBytes, sector.span()));
  const auto& bytes = ondisk::view<RecordBytes>(sector.span());
  if (bytes.magic != kSnapshotMagic)
    co_return Record{.is_foreign =
                         std::ranges::any_of(sector.span(), [](std::byte one) { return one != std::byte{}; })};
  if (bytes.crc != checksum_of(sector)) co_return Record{};
  co_return Record{.id = bytes.id,
                   .cause = bytes.cause,
                   .reason = {bytes.reason.data(), strnlen(bytes.reason.data(), bytes.reason.size())}};
}

Task<Result<>> write_record(Device& device, Record record) {
  AlignedBuffer sector(device.geometry().sector_bytes);
  auto& bytes = ondisk::view<RecordBytes>(sector.span());
  bytes.magic = kSnapshotMagic;
  bytes.id = record.id;
  bytes.cause = record.cause;
  record.reason.copy(bytes.reason.data(), bytes.reason.size());
  bytes.crc = checksum_of(sector);
  co_return co_await device.write(kRecordOffsetBytes, sector.span(), WriteMode::write_through);
}

}  // namespace corral::snapshot
