#include "fs/core/data/file_hole.h"

#include <algorithm>
#include <numeric>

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

/// This bisects the range, because MetadataTree::map() takes a long range for a sequential read, and reads ahead.
Task<std::optional<Hole::Neighbour>> first_neighbour_in(MetadataTree& tree, const LockedInode& inode, FileRange range) {
  std::optional<Hole::Neighbour> found = co_await last_neighbour_in(tree, inode, range);
  while (found && range.first < found->block.value) {
    const std::uint64_t middle = std::midpoint(found->block.value, range.first);
    if (const auto earlier = co_await last_neighbour_in(tree, inode, {range.first, middle}))
      found = earlier;
    else
      range.first = middle;
  }
  co_return found;
}

/// Hole::gap for a hole past EOF that begins at `first`.
Task<std::uint32_t> gap_before(MetadataTree& tree, const LockedInode& inode, std::uint64_t first) {
  const std::uint64_t reach = std::min<std::uint64_t>(first, kMostGapBlocks + 1);
  const auto last = co_await last_neighbour_in(tree, inode, {first - reach, first});
  const std::uint64_t gap = last ? first - last->block.value - 1 : first;
  co_return gap <= kMostGapBlocks ? static_cast<std::uint32_t>(gap) : 0;
}

/// A stuffed file has no mapped blocks, so only its gap can place the write.
std::optional<Hole> hole_in_stuffed(const LockedInode& inode, std::uint64_t file_blocks, FileRange blocks) {
  if (blocks.first <= file_blocks || blocks.first > kMostGapBlocks || blocks.end > kZoneBlocks) return std::nullopt;
  Hole hole{.dinode = inode.address(), .file_blocks = file_blocks, .first = FileBlock(blocks.first)};
  hole.length = hole.span = static_cast<std::uint32_t>(blocks.end - blocks.first);
  hole.gap = static_cast<std::uint32_t>(blocks.first - file_blocks);
  return hole;
}

}  // namespace

Task<Result<std::optional<Hole>>> describe_hole(FileParts& parts, const LockedInode& inode, FileRange blocks) {
  MetadataTree& tree = parts.tree;
  const std::uint64_t file_blocks = parts.volume.geometry.blocks_for(inode.size_bytes());
  if ((inode.dinode().flags & ondisk::kDinodeSystem) != 0) co_return std::nullopt;
  if (inode.is_stuffed()) co_return hole_in_stuffed(inode, file_blocks, blocks);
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
  const FileRange used{zone.first, std::min(zone.end, std::max(file_blocks, end))};
  // The write's own indirect blocks come first, because the zone's others may cost a read.
  const std::uint64_t leaf = parts.volume.geometry.indirect_pointers();
  FileRange whole = intersection(used, {blocks.first / leaf * leaf, (end + leaf - 1) / leaf * leaf});
  auto left = co_await last_neighbour_in(tree, inode, {whole.first, blocks.first});
  auto right = co_await first_neighbour_in(tree, inode, {end, whole.end});
  if (!left && !right) {
    left = co_await last_neighbour_in(tree, inode, {used.first, whole.first});
    right = co_await first_neighbour_in(tree, inode, {whole.end, used.end});
    whole = used;
  }
  if (left) whole.first = left->block.value + 1;
  if (right) whole.end = right->block.value;
  if (hole.is_past_eof() && left && whole.first == blocks.first) co_return std::nullopt;

  if (left) hole.neighbours.push_back(*left);
  if (right) hole.neighbours.push_back(*right);
  if (left && right && whole.end - end < blocks.first - whole.first) std::ranges::reverse(hole.neighbours);
  // A file that grows by seeking past EOF, as in cp(1), seldom has its large holes filled, so it takes no region.
  hole.deserves_region = !hole.is_past_eof() && file_blocks >= kZoneBlocks &&
                         (hole.neighbours.empty() || whole.end - whole.first >= kLeastHoleForRegion);
  if (hole.is_past_eof() && !right) hole.gap = co_await gap_before(tree, inode, blocks.first);
  if (hole.neighbours.empty() && !hole.deserves_region && hole.gap == 0) co_return std::nullopt;
  if (hole.deserves_region && blocks.first == zone.first && zone.first != 0)
    if (const auto before = co_await last_neighbour_in(tree, inode, {zone.first - 1, zone.first}))
      hole.predecessor = before->address;
  co_return hole;
}

}  // namespace corral
