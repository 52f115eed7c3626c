#include "journal/offline/volume_size.h"

#include <algorithm>
#include <optional>

#include "base/ondisk/checksum.h"
#include "journal/offline/volume_reader.h"

namespace corral {

namespace {

/// A size in bytes that exceeds any volume, but whose block numbers still convert to offsets without overflow.
constexpr std::uint64_t kUnboundedBytes = std::uint64_t{1} << 63;
constexpr std::uint64_t kLongestRindexBytes = std::uint64_t{1} << 28;
/// mkfs aligns the first resource group to a RAID stripe, and no stripe is this wide.
constexpr std::uint64_t kFirstGroupWithinBytes = std::uint64_t{64} << 20;

/// The fields are cross-checked, so an entry with a single corrupt field fails.
bool is_self_consistent(const ondisk::ResourceGroupIndexEntry& entry, const ondisk::Geometry& geometry) {
  return entry.data0 == entry.addr + entry.length &&
         ondisk::check_rindex_entry(entry, 0, geometry, kUnboundedBytes >> geometry.block_shift());
}

/// Returns the rgrp header in the block, if it has a valid checksum and describes the resource group at this address.
std::optional<ondisk::ResourceGroup> group_header_in(std::span<const std::byte> block, std::uint64_t address,
                                                     const ondisk::Geometry& geometry) {
  if (!ondisk::has_meta_type(block, ondisk::MetaType::resource_group)) return std::nullopt;
  const auto& header = ondisk::view<ondisk::ResourceGroup>(block);
  if (header.crc != ondisk::rgrp_crc(header)) return std::nullopt;
  if (header.data0 != address + geometry.rgrp_length(header.bitmap_bytes)) return std::nullopt;
  return header;
}

/// Returns a lower bound of end_by_rindex() by following the chain of rgrp headers. Each header has the size of its
/// group and the distance to the next (rg_skip).
Task<Result<std::uint64_t>> end_by_headers(Device& device, ondisk::Geometry geometry) {
  const std::uint64_t device_blocks = device.geometry().size_bytes >> geometry.block_shift();
  AlignedBuffer block(geometry.block_size(), false);
  std::uint64_t end = 0;
  for (std::uint64_t address = geometry.superblock().value + 1; address < device_blocks;) {
    CO_TRY_VOID(co_await device.read(geometry.offset_bytes(BlockNo(address)), block.span()));
    const auto header = group_header_in(block.span(), address, geometry);
    if (!header) {
      if (end != 0 || geometry.offset_bytes(BlockNo(++address)) > kFirstGroupWithinBytes) break;
      continue;
    }
    end = header->data0 + header->data;
    if (header->skip == 0) break;
    address += header->skip;
    end = std::max(end, address + 1);
  }
  co_return end;
}

}  // namespace

Task<Result<std::uint64_t>> end_by_rindex(Device& device) {
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(device));
  CO_TRY(const OfflineInode rindex, co_await volume.system_file("rindex"));
  CO_TRY(const std::vector<std::byte> entries, co_await volume.read_contents(rindex, kLongestRindexBytes));
  constexpr std::size_t kEntryBytes = sizeof(ondisk::ResourceGroupIndexEntry);
  std::uint64_t end = 0;
  for (std::size_t at = 0; at + kEntryBytes <= entries.size(); at += kEntryBytes) {
    const auto& entry = ondisk::view<ondisk::ResourceGroupIndexEntry>(entries, at);
    if (is_self_consistent(entry, volume.geometry())) end = std::max<std::uint64_t>(end, entry.data0 + entry.data);
  }
  co_return end;
}

Task<Result<>> check_device_holds_volume(Device& device) {
  const std::uint64_t device_bytes = device.geometry().size_bytes;
  AlignedBuffer sector(std::max<std::size_t>(device.geometry().sector_bytes, ondisk::kBasicBlockBytes), false);
  if (device_bytes < ondisk::kSuperblockOffsetBytes + sector.span().size()) co_return Result<>{};
  CO_TRY_VOID(co_await device.read(ondisk::kSuperblockOffsetBytes, sector.span()));
  // The master and root directories may also be past the end of the device, so the superblock is parsed without a
  // bound.
  const auto superblock = ondisk::parse_superblock(sector.span(), kUnboundedBytes);
  if (!superblock || superblock->geometry.block_size() % device.geometry().sector_bytes != 0) co_return Result<>{};
  const ondisk::Geometry geometry = superblock->geometry;
  Result<std::uint64_t> end = co_await end_by_rindex(device);
  if (!end && end.error().kind() != ErrorKind::device) end = co_await end_by_headers(device, geometry);
  if (!end) co_return std::unexpected(end.error());
  const std::uint64_t volume_bytes = geometry.offset_bytes(BlockNo(*end));
  if (volume_bytes <= device_bytes) co_return Result<>{};
  co_return fail(ENXIO,
                 "the device is shorter than the volume: it has {} bytes, and the volume needs at least {}; refresh "
                 "the device on this host (lvchange --refresh, a SCSI rescan, multipathd resize map) or restore its "
                 "size",
                 device_bytes, volume_bytes);
}

}  // namespace corral
