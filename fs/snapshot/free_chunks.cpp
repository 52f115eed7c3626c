#include "fs/snapshot/free_chunks.h"

#include <algorithm>

#include "journal/offline/volume_reader.h"

namespace corral::snapshot {

namespace {
/// Enough for 2.7 million resource groups.
constexpr std::uint64_t kMostIndexBytes = std::uint64_t{256} << 20;
}  // namespace

Task<Result<>> FreeChunks::open() {
  const Result<> read = co_await read_index();
  if (!read) groups_.clear();
  if (!read && read.error().kind() == ErrorKind::device) co_return read;
  co_return Result<>{};
}

Task<Result<>> FreeChunks::read_index() {
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(device_));
  CO_TRY(const OfflineInode file, co_await volume.system_file("rindex"));
  CO_TRY(const std::vector<std::byte> bytes, co_await volume.read_contents(file, kMostIndexBytes));
  const ondisk::Geometry& geometry = geometry_.emplace(volume.geometry());
  using Entry = ondisk::ResourceGroupIndexEntry;
  for (std::size_t index = 0; index < bytes.size() / sizeof(Entry); ++index) {
    const auto& entry = ondisk::view<Entry>(std::span(bytes).subspan(index * sizeof(Entry)));
    CO_TRY_VOID(ondisk::check_rindex_entry(entry, index, geometry, volume.volume_blocks()));
    if (!groups_.empty() && geometry.offset_bytes(BlockNo(entry.addr)) < groups_.back().data.end())
      co_return fail_corrupt("the resource index is out of order");
    groups_.push_back({BlockNo(entry.addr),
                       {geometry.offset_bytes(BlockNo(entry.data0)), geometry.offset_bytes(BlockNo(entry.data))}});
  }
  co_return Result<>{};
}

Task<Result<ChunkSet>> FreeChunks::in_region(std::uint64_t region) {
  if (const ChunkSet* known = known_.find(region)) co_return *known;
  const ByteRange bytes{region * kRegionChunks * kChunkBytes, kRegionChunks * kChunkBytes};
  ChunkSet free;
  auto group = std::ranges::partition_point(groups_, [&](const Group& one) { return one.data.end() <= bytes.offset; });
  for (; group != groups_.end() && group->data.offset < bytes.end(); ++group)
    CO_TRY_VOID(co_await add_free(*group, region, free));
  // The volume may grow into these.
  if (!groups_.empty())
    for (std::uint64_t chunk = std::max(bytes.first_chunk(), groups_.back().data.end_chunk());
         chunk < bytes.end_chunk(); ++chunk)
      free.add(chunk);
  known_.add(region, free);
  co_return free;
}

/// Only a chunk that is wholly within the group's data can be free.
Task<Result<>> FreeChunks::add_free(Group group, std::uint64_t region, ChunkSet& free) {
  const ondisk::Geometry& geometry = *geometry_;
  const std::uint64_t first = std::max(region * kRegionChunks, (group.data.offset + kChunkBytes - 1) / kChunkBytes);
  const std::uint64_t end = std::min((region + 1) * kRegionChunks, group.data.end() / kChunkBytes);
  if (first >= end) co_return Result<>{};
  // These count the bytes of the group's bitmap, without the headers of its blocks.
  const auto byte_for = [&](std::uint64_t offset) {
    return ((offset - group.data.offset) >> geometry.block_shift()) / ondisk::kBlocksPerBitmapByte;
  };
  const std::uint64_t first_block = geometry.rgrp_length(byte_for(first * kChunkBytes) + 1) - 1;
  const std::uint64_t end_block = geometry.rgrp_length(byte_for(end * kChunkBytes - 1) + 1);
  const std::uint64_t skipped_bytes = first_block == 0 ? 0 : geometry.rgrp_bitmap_bytes(first_block);
  AlignedBuffer blocks((end_block - first_block) * geometry.block_size(), false);
  CO_TRY_VOID(co_await device_.read(geometry.offset_bytes(group.header + first_block), blocks.span()));
  std::vector<std::byte> bitmap;
  for (std::uint64_t index = first_block; index < end_block; ++index) {
    const auto block = blocks.span().subspan((index - first_block) * geometry.block_size(), geometry.block_size());
    const auto type = index == 0 ? ondisk::MetaType::resource_group : ondisk::MetaType::resource_group_bitmap;
    if (!ondisk::check_meta_header(block, group.header + index, type)) co_return Result<>{};
    // A flipped bit could make a used block look free.
    if (ondisk::is_failed(ondisk::seal_of(block, group.header + index))) co_return Result<>{};
    bitmap.append_range(
        block.last(index == 0 ? geometry.rgrp_first_bitmap_bytes() : geometry.rgrp_next_bitmap_bytes()));
  }
  for (std::uint64_t chunk = first; chunk < end; ++chunk) {
    const std::uint64_t begin = byte_for(chunk * kChunkBytes);
    const auto own =
        std::span(bitmap).subspan(begin - skipped_bytes, byte_for((chunk + 1) * kChunkBytes - 1) + 1 - begin);
    if (std::ranges::all_of(own, [](std::byte states) { return states == std::byte{}; })) free.add(chunk);
  }
  co_return Result<>{};
}

}  // namespace corral::snapshot
