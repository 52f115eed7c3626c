#include "tools/mkfs/directory_builder.h"

#include <algorithm>
#include <iterator>

#include <dirent.h>

#include "base/check.h"
#include "base/ondisk/file_tree.h"

namespace corral::mkfs {

using namespace ondisk;

namespace {

/// The dinode, and the table's indirect and data blocks.
std::uint64_t blocks_before_leaves(const Geometry& geometry, const DirectoryPlan& plan) {
  return plan.table_blocks() == 0 ? 1 : FileTree(geometry, BlockNo(0), plan.table_blocks()).blocks();
}

/// `blocks` holds the dinode, which gets its pointers; the indirect blocks are added.
void add_tree(const Geometry& geometry, const FileTree& tree, std::vector<BlockBytes>& blocks) {
  view<Dinode>(blocks[0]).height = static_cast<std::uint16_t>(tree.height());
  tree.fill_dinode_pointers(blocks[0]);
  for (BlockNo address = tree.dinode() + 1; address < tree.first_data(); ++address)
    tree.fill_indirect(address, blocks.emplace_back(geometry.block_size()));
}

std::vector<BlockBytes> make_blocks(const Geometry& geometry, const DirectoryPlan& plan, const Dinode& dinode) {
  const BlockNo self(dinode.num.addr);
  std::vector<BlockNo> leaves;
  for (BlockNo address = self + blocks_before_leaves(geometry, plan); leaves.size() < plan.leaves(); ++address)
    leaves.push_back(address);
  std::vector<BlockBytes> blocks(1, BlockBytes(geometry.block_size()));
  view<Dinode>(blocks[0]) = dinode;
  plan.fill_dinode(blocks[0], leaves);
  if (plan.table_blocks() != 0) add_tree(geometry, FileTree(geometry, self, plan.table_blocks()), blocks);
  std::ranges::move(plan.make_table_blocks(leaves), std::back_inserter(blocks));
  const WallTime changed{static_cast<std::int64_t>(dinode.mtime.value()), dinode.mtime_nanoseconds};
  for (std::size_t i = 0; i < leaves.size(); ++i)
    blocks.push_back(plan.make_leaf(i, leaves, self, changed));
  view<Dinode>(blocks[0]).blocks = blocks.size();
  return blocks;
}

}  // namespace

DirectoryBuilder::DirectoryBuilder(const Geometry& geometry) : geometry_(geometry) {
  add(".", DT_DIR);
  add("..", DT_DIR);
}

void DirectoryBuilder::add(std::string_view name, std::uint8_t type) {
  CHECK_INVARIANT(!name.empty() && name.size() <= kNameMaxBytes);
  entries_.push_back({std::string(name), {}, type});
}

std::uint64_t DirectoryBuilder::blocks() const {
  const DirectoryPlan plan(geometry_, entries_);
  return blocks_before_leaves(geometry_, plan) + plan.leaves();
}

std::vector<BlockBytes> DirectoryBuilder::build(const Dinode& dinode, const InodeIdentity& parent,
                                                std::span<const InodeIdentity> children) {
  constexpr std::size_t kDotEntries = 2;
  CHECK_INVARIANT(children.size() == entries_.size() - kDotEntries);
  entries_[0].inode = dinode.num;
  entries_[1].inode = parent;
  for (std::size_t i = 0; i < children.size(); ++i)
    entries_[kDotEntries + i].inode = children[i];
  return make_blocks(geometry_, DirectoryPlan(geometry_, entries_), dinode);
}

}  // namespace corral::mkfs
