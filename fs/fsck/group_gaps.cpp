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
Task<Result<std::optional<BlockNo>>> find_lost_header(Volume& volume, const References& references, BlockNo begin,
                                                      BlockNo end) {
  for (BlockNo block = begin; block + 1 < end; ++block) {
    if (references.any(block, block + 2)) continue;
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

/// The lost header after that of the gap's first group, which has `length` blocks of header and bitmap.
Task<Result<std::optional<BlockNo>>> find_successor(Volume& volume, const References& references, GroupGap gap,
                                                    std::uint64_t length) {
  if (length == 0) co_return std::nullopt;
  const BlockNo reach = gap.begin + largest_span(volume.geometry, length);
  if (reach >= gap.end) co_return std::nullopt;
  const BlockNo end = std::min(gap.end, reach + volume.geometry.blocks_for(GroupAlignment::kMaxWidthBytes));
  co_return co_await find_lost_header(volume, references, gap.begin + largest_span(volume.geometry, length - 1), end);
}

/// A group's data blocks are a multiple of 4, so it may end before the next header.
bool holds_last_blocks(const Geometry& geometry, const References& references, BlockNo begin, BlockNo end) {
  const std::optional<GroupShape> shape = group_within(geometry, end - begin);
  return shape && !references.any(begin + shape->blocks(), end);
}

/// Where the next header goes if it has left no trace, up to `reach`. The true header and bitmap were a run of
/// unreferenced blocks. So this is a run from which one group can hold the rest of the gap, or else the longest run.
BlockNo place_for_header(const Geometry& geometry, const References& references, GroupGap gap, BlockNo reach) {
  const std::uint64_t needed = geometry.rgrp_length((gap.end - gap.begin) / kBlocksPerBitmapByte);
  BlockNo best = reach;
  std::uint64_t best_run = 0;
  for (BlockNo place = reach; place > gap.begin + kLeastGroupBlocks; place = BlockNo(place.value - 1)) {
    const std::uint64_t run = references.first(place, std::min(gap.end, place + needed)) - place;
    if (run == 0 || !holds_last_blocks(geometry, references, gap.begin, place)) continue;
    if (holds_last_blocks(geometry, references, place, gap.end) &&
        run >= group_within(geometry, gap.end - place)->length)
      return place;
    if (run <= best_run) continue;
    best = place;
    best_run = run;
  }
  return best;
}

/// The first block from `begin` on that is neither a bitmap nor zeros, or `end`. A file's zeros survive as a hole.
Task<Result<BlockNo>> first_possible_data(Volume& volume, BlockNo begin, BlockNo end) {
  for (BlockNo block = begin; block < end; ++block) {
    CO_TRY(const BlockBytes bytes, co_await volume.read(block));
    if (!is_zeroed(bytes) && !has_meta_type(bytes, MetaType::resource_group_bitmap)) co_return block;
  }
  co_return end;
}

/// The blocks of header and bitmap that reach the end of the gap, as far as no file has them. `surviving` is
/// surviving_length().
Task<Result<std::uint64_t>> harmless_length(Volume& volume, const References& references, GroupGap gap,
                                            std::uint64_t surviving) {
  const std::optional<GroupShape> whole = group_within(volume.geometry, gap.end - gap.begin);
  CHECK_INVARIANT(whole);
  BlockNo end = references.first(gap.begin + 1, gap.begin + whole->length);
  // Neighbours are of one size, so whatever is in the place of such a bitmap is damage.
  if (!references.complete() && whole->length != gap.usual_length) {
    CO_TRY(end, co_await first_possible_data(volume, gap.begin + std::max<std::uint64_t>(surviving, 1), end));
  }
  co_return end - gap.begin;
}

}  // namespace

Task<Result<InferredGroups>> groups_in_gap(Volume& volume, const References& references, GroupGap gap) {
  InferredGroups inferred;
  bool is_located = true;  // something shows that a header was at gap.begin
  while (gap.begin + kLeastGroupBlocks <= gap.end) {
    const bool is_wide = gap.end - gap.begin > volume.geometry.blocks_for(kWidestGapBytes);
    CO_TRY(std::uint64_t length, co_await surviving_length(volume, gap));
    length = references.first(gap.begin, gap.begin + length) - gap.begin;
    if (length == 0 && gap.may_be_unused && (is_wide || references.complete()) && !references.any(gap.begin, gap.end))
      break;
    if (is_wide && length == 0)
      co_return fail_corrupt(
          "blocks {} to {} have neither a rindex entry nor a resource group header, so a repair would destroy their "
          "files. Restore a backup",
          gap.begin.value, gap.end.value - 1);
    if (!is_located && length == 0 && !references.complete() && !inferred.unproven) {
      CO_TRY(const BlockNo data, co_await first_possible_data(volume, gap.begin, gap.begin + 1));
      if (data == gap.begin) inferred.unproven = data;
    }
    CO_TRY(const std::optional<BlockNo> next, co_await find_successor(volume, references, gap, length));
    if (!next && !is_wide) {
      CO_TRY(length, co_await harmless_length(volume, references, gap, length));
    }
    BlockNo end = std::min(gap.begin + largest_span(volume.geometry, length), next.value_or(gap.end));
    if (!next && references.any(end, gap.end)) end = place_for_header(volume.geometry, references, gap, end);
    if (const std::optional<GroupShape> shape = group_within(volume.geometry, end - gap.begin))
      inferred.groups.push_back(
          {.addr = gap.begin, .length = shape->length, .data0 = gap.begin + shape->length, .data = shape->data});
    gap.begin = next.value_or(end);
    gap.may_be_unused = !next && gap.end.value == volume.blocks;
    is_located = next.has_value();
  }
  co_return inferred;
}

}  // namespace corral::fsck
