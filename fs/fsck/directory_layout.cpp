#include "fs/fsck/directory_layout.h"

#include <algorithm>
#include <ranges>
#include <tuple>

#include "base/ondisk/checksum.h"
#include "base/ondisk/dirent_walker.h"
#include "fs/fsck/new_blocks.h"
#include "fs/fsck/walk_policies.h"

namespace corral::fsck {

using namespace ondisk;

namespace {

/// The same names lead to the same blocks, in whatever order they were found.
DirectoryPlan plan_directory(const Geometry& geometry, std::vector<NameEntry> entries) {
  std::vector<std::pair<std::uint32_t, NameEntry>> by_hash;
  by_hash.reserve(entries.size());
  for (NameEntry& entry : entries) {
    const std::uint32_t hash = name_hash(entry.name);
    by_hash.emplace_back(hash, std::move(entry));
  }
  std::ranges::sort(by_hash, {}, [](const auto& hashed) { return std::tie(hashed.first, hashed.second.name); });
  std::ranges::move(by_hash | std::views::values, entries.begin());
  return {geometry, std::move(entries)};
}

/// New blocks, or old ones where there are not enough: `old_blocks` have been given up.
Task<Result<std::optional<std::vector<BlockNo>>>> blocks_for(Volume& volume, std::uint64_t count,
                                                             std::span<const BlockNo> old_blocks) {
  CO_TRY(auto blocks, co_await take_blocks(volume, count, Use::metadata));
  if (blocks || old_blocks.size() < count) co_return std::move(blocks);
  blocks.emplace(old_blocks.begin(), old_blocks.begin() + static_cast<std::ptrdiff_t>(count));
  for (BlockNo block : *blocks)
    volume.map.set_use(block, Use::metadata);
  co_return std::move(blocks);
}

/// Gathers the names of a directory.
class Gather final : public FollowBlocks {
 public:
  using FollowBlocks::FollowBlocks;
  void see_entry(const Dirent& dirent) override {
    entries.push_back({std::string(name_of(dirent)), dirent.inum, static_cast<std::uint8_t>(dirent.type)});
  }
  std::vector<NameEntry> entries;
};

}  // namespace

std::uint64_t blocks_of(const Geometry& geometry, const DirectoryPlan& plan) {
  return plan.leaves() + plan.table_blocks() + indirect_blocks(geometry, plan.table_blocks());
}

void write_directory(BlockSource& volume, BlockNo directory, const DirectoryPlan& plan, std::span<const BlockNo> blocks,
                     std::span<std::byte> dinode) {
  const auto leaves = blocks.first(plan.leaves());
  const auto table = blocks.subspan(leaves.size(), plan.table_blocks());
  const WallTime changed{static_cast<std::int64_t>(view<Dinode>(dinode).mtime.value()), 0};
  for (std::size_t i = 0; i < leaves.size(); ++i)
    volume.write(leaves[i], plan.make_leaf(i, leaves, directory, changed));
  plan.fill_dinode(dinode, leaves);
  if (table.empty()) return;
  const std::vector<BlockBytes> contents = plan.make_table_blocks(leaves);
  for (std::size_t i = 0; i < table.size(); ++i)
    volume.write(table[i], contents[i]);
  write_tree(volume, table, blocks.subspan(leaves.size() + table.size()), dinode);
}

Task<Result<>> lay_out_directory(Volume& volume, BlockNo directory, std::vector<NameEntry> entries,
                                 std::span<const BlockNo> old_blocks) {
  CO_TRY(BlockBytes block, co_await volume.read(directory));
  const DirectoryPlan plan = plan_directory(volume.geometry, std::move(entries));
  std::vector<BlockNo> given_up;
  for (BlockNo old : old_blocks) {
    if (volume.duplicates.contains(old)) continue;
    volume.map.set_use(old, Use::none);
    given_up.push_back(old);
  }
  if (plan.leaves() == 0) {
    plan.fill_dinode(block, {});
  } else {
    const std::uint64_t count = blocks_of(volume.geometry, plan);
    CO_TRY(const auto blocks, co_await blocks_for(volume, count, given_up));
    if (!blocks) {
      for (BlockNo old : given_up)
        volume.map.set_use(old, Use::metadata);
      co_return fail(ENOSPC, "directory {}: no {} free blocks to rebuild it", directory.value, count);
    }
    write_directory(volume, directory, plan, *blocks, block);
  }
  // Extended attributes stay where they are and count, too.
  FollowBlocks follow(volume);
  InodeWalk walk(volume, directory, block, follow);
  CO_TRY_VOID(co_await walk.run());
  view<Dinode>(block).blocks = walk.blocks();
  volume.write(directory, block);
  co_return Result<>{};
}

Task<Result<DirectoryContents>> read_directory(Volume& volume, BlockNo directory) {
  CO_TRY(BlockBytes block, co_await volume.read(directory));
  view<Dinode>(block).eattr = 0;
  Gather gather(volume);
  InodeWalk walk(volume, directory, block, gather);
  CO_TRY_VOID(co_await walk.run());
  co_return DirectoryContents{std::move(gather.entries), walk.directory_blocks()};
}

}  // namespace corral::fsck
