#include <algorithm>

#include "fs/space/allocator_impl.h"

namespace corral {

Release::Release() = default;
Release::Release(Release&&) noexcept = default;
Release& Release::operator=(Release&&) noexcept = default;
Release::~Release() = default;

std::uint32_t Release::log_blocks() const {
  if (!state_) return 0;
  std::size_t blocks = StatfsCounters::kLogBlocks + state_->impl.quota.log_blocks();
  for (const auto& part : state_->parts)
    blocks += part.bitmap_blocks.size();
  return static_cast<std::uint32_t>(blocks);
}

const Release::State::Part* Release::State::part_of(BlockNo block) const {
  auto behind = std::ranges::upper_bound(parts, block, {}, [](const Part& part) { return part.use->address(); });
  if (behind == parts.begin()) return nullptr;
  const Part& part = *std::prev(behind);
  return part.use->contains(block) ? &part : nullptr;
}

bool Release::State::covers(const Part& part, BlockRun run) const {
  const std::uint32_t last = part.use->bitmap().block_with(run.end() - 1);
  for (std::uint32_t block = part.use->bitmap().block_with(run.first); block <= last; ++block)
    if (!std::ranges::binary_search(part.bitmap_blocks, block)) return false;
  return true;
}

bool Release::covers(BlockNo block) const {
  const State::Part* part = state_ ? state_->part_of(block) : nullptr;
  return part != nullptr && state_->covers(*part, {part->use->index_of(block), 1});
}

Release::State::Place Release::State::place_of(Extent extent) const {
  const Part* part = part_of(extent.start);
  CHECK_INVARIANT(part != nullptr && extent.length > 0);
  const BlockRun run{part->use->index_of(extent.start), extent.length};
  CHECK_INVARIANT(run.end() <= part->use->blocks() && covers(*part, run));
  return {part->use.group(), run};
}

void Release::State::note_freed(BlockNo block) {
  impl.groups.note_freed(part_of(block)->use.index());
}

Result<> Release::free_blocks(Transaction& transaction, Extent extent, Ownership owner) {
  const auto [group, run] = state_->place_of(extent);
  auto& impl = state_->impl;
  TRY_VOID(impl.quota.charge(transaction, owner, -std::int64_t{extent.length}));
  TRY_VOID(group.give_back(transaction, run, impl.volume.journal->running_set()));
  state_->note_freed(extent.start);
  impl.change_statfs(transaction, extent.length, 0);
  return {};
}

Result<> Release::free_dinode(Transaction& transaction, BlockNo block, Ownership owner) {
  const auto [group, run] = state_->place_of({block, 1});
  auto& impl = state_->impl;
  TRY_VOID(impl.quota.charge(transaction, owner, -1, -1));
  TRY_VOID(group.give_back_dinode(transaction, run.first, impl.volume.journal->running_set()));
  state_->note_freed(block);
  impl.change_statfs(transaction, 1, -1);
  return {};
}

Result<> Release::set_unlinked(Transaction& transaction, BlockNo block) {
  const auto [group, run] = state_->place_of({block, 1});
  return group.change_dinode(transaction, run.first, ondisk::BlockState::dinode, ondisk::BlockState::unlinked);
}

Result<> Release::set_linked(Transaction& transaction, BlockNo block) {
  const auto [group, run] = state_->place_of({block, 1});
  return group.change_dinode(transaction, run.first, ondisk::BlockState::unlinked, ondisk::BlockState::dinode);
}

}  // namespace corral
