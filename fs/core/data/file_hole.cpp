#include "fs/core/data/file_hole.h"

#include <algorithm>

namespace corral {

namespace {

/// A shorter hole between scattered blocks cannot make the file much more contiguous.
constexpr std::uint64_t kLeastHoleForRegion = kZoneBlocks / 16;

/// An error only costs a neighbour. Damage must not fail a write that does not need the damaged block.
Task<std::optional<Hole::Neighbour>> last_neighbour_in(MetadataTree& tree, const LockedInode& inode, FileRange range) {
  const Result<MappedRun> run = co_await tree.last_mapped(inode, FileBlock(range.first), FileBlock(range.end));
  if (!run || run->is_hole()) co_return std::nullopt;
  co_return Hole::Neighbour{run->first, run->start};
}

Task<std::optional<Hole::Neighbour>> first_neighbour_in(MetadataTree& tree, const LockedInode& inode, FileRange range) {
  // The first run may be a hole, but the second cannot be one.
  while (!range.empty()) {
    Result<MappedRun> run = co_await tree.map(inode, FileBlock(range.first), 1);
    if (run && !run->is_hole()) co_return Hole::Neighbour{run->first, run->start};
    if (run) run = co_await tree.map(inode, FileBlock(range.first), range.end - range.first);
    if (!run) break;
    range.first += run->length;
  }
  co_return std::nullopt;
}

}  // namespace

Task<Result<std::optional<Hole>>> describe_hole(MetadataTree& tree, const LockedInode& inode, FileRange blocks,
                                                std::uint64_t file_blocks) {
  if (inode.is_stuffed() || (inode.dinode().flags & ondisk::kDinodeSystem) != 0) co_return std::nullopt;
  MappedRun run;
  for (; !blocks.empty(); blocks.first += run.length) {
    if (blocks.first == file_blocks) co_return std::nullopt;
    CO_TRY(run, co_await tree.map(inode, FileBlock(blocks.first), blocks.end - blocks.first));
    if (run.is_hole()) break;
  }
  // A hole that is longer than a zone, which only fallocate(2) fills at once, is contiguous anyway.
  if (blocks.empty() || run.length > kZoneBlocks) co_return std::nullopt;

  const std::uint64_t zone_first = blocks.first - blocks.first % kZoneBlocks;
  const FileRange zone{zone_first, zone_first + kZoneBlocks};
  Hole hole{.dinode = inode.address(), .file_blocks = file_blocks, .first = run.first};
  hole.span = static_cast<std::uint32_t>(std::min(blocks.end, zone.end) - blocks.first);
  hole.length = static_cast<std::uint32_t>(std::min<std::uint64_t>(run.length, hole.span));
  const std::uint64_t end = blocks.first + hole.length;
  const auto left = co_await last_neighbour_in(tree, inode, {zone.first, blocks.first});
  const FileRange after{end, std::min(zone.end, std::max(file_blocks, end))};
  const auto right = co_await first_neighbour_in(tree, inode, after);
  const FileRange whole{left ? left->block.value + 1 : zone.first, right ? right->block.value : after.end};
  if (hole.is_past_eof() && whole.first == blocks.first) co_return std::nullopt;

  if (left) hole.neighbours.push_back(*left);
  if (right) hole.neighbours.push_back(*right);
  if (left && right && whole.end - end < blocks.first - whole.first) std::ranges::reverse(hole.neighbours);
  // A file that grows by seeking past EOF, as in cp(1), seldom has its holes filled, so it stays packed.
  hole.deserves_region =
      !hole.is_past_eof() && file_blocks >= kZoneBlocks && whole.end - whole.first >= kLeastHoleForRegion;
  if (hole.neighbours.empty() && !hole.deserves_region) co_return std::nullopt;
  if (hole.deserves_region && blocks.first == zone.first && zone.first != 0)
    if (const auto before = co_await last_neighbour_in(tree, inode, {zone.first - 1, zone.first}))
      hole.predecessor = before->address;
  co_return hole;
}

}  // namespace corral
