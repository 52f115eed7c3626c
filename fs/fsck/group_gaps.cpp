#include "fs/fsck/group_gaps.h"

#include <algorithm>
#include <optional>

#include "base/ondisk/checksum.h"
#include "base/ondisk/group_shape.h"
#include "base/ondisk/validate.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

constexpr std::uint64_t kWidestGapBytes = std::uint64_t{64} << 30;
/// The damage to a header may have taken the first bitmap blocks too.
constexpr std::uint64_t kBitmapSearchBytes = std::uint64_t{1} << 20;
/// A file has an indirect block for each few MiB, and a group fills from its start.
constexpr std::uint64_t kMetadataSearchBytes = std::uint64_t{256} << 20;

/// A copy of a bitmap, in a journal or a stored image, follows such a block.
bool is_intact_metadata(const BlockBytes& bytes) {
  if (!has_meta_type(bytes, MetaType::resource_group)) return view<MetaHeader>(bytes).magic == kMagic;
  return view<ResourceGroup>(bytes).crc == rgrp_crc(view<ResourceGroup>(bytes));
}

/// The blocks of header and bitmap of the gap's first group, or 0 if no bitmap block survives.
Task<Result<std::uint64_t>> surviving_length(Volume& volume, GroupGap gap) {
  const BlockNo search_end = gap.begin + volume.geometry.blocks_for(kBitmapSearchBytes);
  std::uint64_t length = 0;
  for (BlockNo block = gap.begin + 1; block < gap.end; ++block) {
    CO_TRY(const BlockBytes bytes, co_await volume.read(block));
    if (has_meta_type(bytes, MetaType::resource_group_bitmap))
      length = block - gap.begin + 1;
    else if (length != 0 || block >= search_end || is_intact_metadata(bytes))
      break;
  }
  co_return length;
}

/// The first damaged block that a bitmap block follows.
Task<Result<std::optional<BlockNo>>> find_lost_header(Volume& volume, BlockNo begin, BlockNo end) {
  for (BlockNo block = begin; block + 1 < end; ++block) {
    CO_TRY(const BlockBytes next, co_await volume.read(block + 1));
    if (!has_meta_type(next, MetaType::resource_group_bitmap)) continue;
    CO_TRY(const BlockBytes bytes, co_await volume.read(block));
    if (!is_intact_metadata(bytes)) co_return block;
  }
  co_return std::nullopt;
}

std::uint64_t largest_span(const Geometry& geometry, std::uint64_t length) {
  return length + (geometry.rgrp_bitmap_bytes(length) * kBlocksPerBitmapByte);
}

bool is_zeroed(const BlockBytes& bytes) {
  return std::ranges::all_of(bytes, [](std::byte byte) { return byte == std::byte{0}; });
}

/// How long a header and bitmap can be before they overwrite data. `surviving` is surviving_length(). Where the damage
/// is not zeros, and no bitmap block follows it, only metadata can be told from it.
Task<Result<std::uint64_t>> harmless_length(Volume& volume, GroupGap gap, std::uint64_t surviving) {
  // Neighbours are of one size, so whatever is in the place of such a bitmap is damage.
  const std::optional<GroupShape> whole = group_within(volume.geometry, gap.end - gap.begin);
  if (whole && whole->length == gap.usual_length) co_return whole->length;
  CO_TRY(const BlockBytes header, co_await volume.read(gap.begin));
  const bool recognizes_data = surviving != 0 || is_zeroed(header);
  std::uint64_t length = std::max<std::uint64_t>(surviving, 1);
  for (; gap.begin + largest_span(volume.geometry, length) < gap.end; ++length) {
    CO_TRY(const BlockBytes bytes, co_await volume.read(gap.begin + length));
    if (has_meta_type(bytes, MetaType::resource_group_bitmap)) continue;
    if (recognizes_data ? !is_zeroed(bytes) : is_intact_metadata(bytes)) break;
  }
  co_return length;
}

/// The lost header after that of the gap's first group, which has `length` blocks of header and bitmap.
Task<Result<std::optional<BlockNo>>> find_successor(Volume& volume, GroupGap gap, std::uint64_t length) {
  if (length == 0) co_return std::nullopt;
  const BlockNo reach = gap.begin + largest_span(volume.geometry, length);
  if (reach >= gap.end) co_return std::nullopt;
  const BlockNo end = std::min(gap.end, reach + volume.geometry.blocks_for(GroupAlignment::kMaxWidthBytes));
  co_return co_await find_lost_header(volume, gap.begin + largest_span(volume.geometry, length - 1), end);
}

}  // namespace

Task<Result<bool>> begins_with_metadata(Volume& volume, GroupGap gap) {
  const BlockNo end = std::min(gap.end, gap.begin + volume.geometry.blocks_for(kMetadataSearchBytes));
  for (BlockNo block = gap.begin; block < end; ++block) {
    CO_TRY(const BlockBytes bytes, co_await volume.read(block));
    if (view<MetaHeader>(bytes).magic == kMagic) co_return true;
  }
  co_return false;
}

Task<Result<std::vector<Group>>> groups_in_gap(Volume& volume, GroupGap gap) {
  std::vector<Group> groups;
  while (gap.begin + kLeastGroupBlocks <= gap.end) {
    const bool is_wide = gap.end - gap.begin > volume.geometry.blocks_for(kWidestGapBytes);
    CO_TRY(std::uint64_t length, co_await surviving_length(volume, gap));
    if (is_wide && length == 0 && gap.may_be_unused) break;
    if (is_wide && length == 0)
      co_return fail_corrupt(
          "blocks {} to {} have neither a rindex entry nor a resource group header, so a repair would destroy their "
          "files. Restore a backup",
          gap.begin.value, gap.end.value - 1);
    CO_TRY(const std::optional<BlockNo> next, co_await find_successor(volume, gap, length));
    if (!next && !is_wide) {
      CO_TRY(length, co_await harmless_length(volume, gap, length));
    }
    const BlockNo end = std::min(gap.begin + largest_span(volume.geometry, length), next.value_or(gap.end));
    if (const std::optional<GroupShape> shape = group_within(volume.geometry, end - gap.begin))
      groups.push_back(
          {.addr = gap.begin, .length = shape->length, .data0 = gap.begin + shape->length, .data = shape->data});
    gap.begin = next.value_or(end);
    gap.may_be_unused = !next && gap.end.value == volume.blocks;
  }
  co_return groups;
}

}  // namespace corral::fsck
