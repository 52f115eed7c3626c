#include "fsck/group_gaps.h"

#include <algorithm>
#include <optional>

#include "ondisk/checksum.h"
#include "ondisk/group_shape.h"
#include "ondisk/validate.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

constexpr std::uint64_t kWidestGapBytes = std::uint64_t{64} << 30;
/// The damage to a header may have taken the first bitmap blocks too.
constexpr std::uint64_t kBitmapSearchBytes = std::uint64_t{1} << 20;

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

}  // namespace

Task<Result<std::vector<Group>>> groups_in_gap(Volume& volume, GroupGap gap) {
  const Geometry& geometry = volume.geometry;
  std::vector<Group> groups;
  const auto add_group_until = [&](BlockNo end) {
    if (const std::optional<GroupShape> shape = group_within(geometry, end - gap.begin))
      groups.push_back(
          {.addr = gap.begin, .length = shape->length, .data0 = gap.begin + shape->length, .data = shape->data});
  };
  for (;;) {
    CO_TRY(const std::uint64_t length, co_await surviving_length(volume, gap));
    if (length == 0) break;
    const BlockNo reach = gap.begin + largest_span(geometry, length);
    if (reach >= gap.end) break;
    const BlockNo search_end = std::min(gap.end, reach + geometry.blocks_for(GroupAlignment::kMaxWidthBytes));
    CO_TRY(const std::optional<BlockNo> next,
           co_await find_lost_header(volume, gap.begin + largest_span(geometry, length - 1), search_end));
    // Only the last group has no successor. Any other may have lost the end of its bitmap.
    if (!next && gap.end.value < volume.blocks) break;
    add_group_until(std::min(reach, next.value_or(reach)));
    gap = {.begin = next.value_or(reach), .end = gap.end, .may_be_unused = !next};
  }
  const std::uint64_t rest = gap.end - gap.begin;
  if (rest <= geometry.blocks_for(kWidestGapBytes)) {
    if (rest >= kLeastGroupBlocks) add_group_until(gap.end);
  } else if (!gap.may_be_unused) {
    co_return fail_corrupt(
        "blocks {} to {} have neither a rindex entry nor a resource group header, so a repair would destroy their "
        "files. Restore a backup",
        gap.begin.value, gap.end.value - 1);
  }
  co_return groups;
}

}  // namespace corral::fsck
