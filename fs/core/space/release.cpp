#include <algorithm>

#include "fs/core/space/allocator_impl.h"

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

bool Release::State::leaves(BlockNo block) const {
  const std::size_t index = impl.groups.find(block);
  return index == impl.groups.count() || std::ranges::find(damaged_groups, index) != damaged_groups.end();
}

bool Release::covers(BlockNo block) const {
  if (!state_) return false;
  const State::Part* part = state_->part_of(block);
  return part != nullptr ? state_->covers(*part, {part->use->index_of(block), 1}) : state_->leaves(block);
}

template <class Change>
bool Release::State::try_change(Extent extent, Change change) {
  Result<> changed;
  const Part* part = part_of(extent.start);
  if (part != nullptr) {
    const BlockRun run{part->use->index_of(extent.start), extent.length};
    CHECK_INVARIANT(run.length > 0 && run.end() <= part->use->blocks() && covers(*part, run));
    changed = change(part->use.group(), run);
    if (changed) return true;
  }
  if (std::exchange(has_reported, true)) return false;
  const std::size_t index = impl.groups.find(extent.start);
  if (part == nullptr && index != impl.groups.count()) return false;  // The damaged group has its own report.
  if (part == nullptr) changed = fail_corrupt("block {}, to be freed, is in no resource group", extent.start.value);
  impl.volume.damage.add({DamageReport::Kind::leak, extent.start, changed.error()});
  return false;
}

Result<> Release::State::count_freed(Transaction& transaction, Extent extent, Ownership owner, std::int64_t dinodes) {
  impl.groups.note_freed(part_of(extent.start)->use.index());
  impl.change_statfs(transaction, extent.length, -dinodes);
  const Result<> charged = impl.quota.charge(transaction, owner, -std::int64_t{extent.length}, -dinodes);
  return charged ? charged : std::unexpected(impl.volume.broken(charged.error()));
}

Result<> Release::State::free(Transaction& transaction, Extent extent, Ownership owner, bool logged) {
  // Only a bad pointer can continue an extent past the end of its group.
  if (extent.length > 1 && part_of(extent.start) != part_of(extent.start + (extent.length - 1))) {
    for (std::uint32_t i = 0; i < extent.length; ++i)
      TRY_VOID(free(transaction, {extent.start + i, 1}, owner, logged));
    return {};
  }
  const std::uint64_t set = impl.volume.journal->running_set();
  // A block that is left may be another inode's, whose logged changes must not be revoked.
  if (!try_change(extent, [&](ResourceGroup& group, BlockRun run) { return group.give_back(transaction, run, set); }))
    return {};
  for (std::uint32_t i = 0; logged && i < extent.length; ++i)
    transaction.free_block(extent.start + i);
  return count_freed(transaction, extent, owner, 0);
}

Result<> Release::free_blocks(Transaction& transaction, Extent extent, Ownership owner) {
  return state_->free(transaction, extent, owner, false);
}

Result<> Release::free_logged(Transaction& transaction, Extent extent, Ownership owner) {
  return state_->free(transaction, extent, owner, true);
}

Result<> Release::free_dinode(Transaction& transaction, BlockNo block, Ownership owner) {
  const std::uint64_t set = state_->impl.volume.journal->running_set();
  const bool freed = state_->try_change({block, 1}, [&](ResourceGroup& group, BlockRun run) {
    return group.give_back_dinode(transaction, run.first, set);
  });
  return freed ? state_->count_freed(transaction, {block, 1}, owner, 1) : Result<>{};
}

void Release::set_unlinked(Transaction& transaction, BlockNo block) {
  state_->try_change({block, 1}, [&](ResourceGroup& group, BlockRun run) {
    return group.change_dinode(transaction, run.first, ondisk::BlockState::dinode, ondisk::BlockState::unlinked);
  });
}

void Release::set_linked(Transaction& transaction, BlockNo block) {
  state_->try_change({block, 1}, [&](ResourceGroup& group, BlockRun run) {
    return group.change_dinode(transaction, run.first, ondisk::BlockState::unlinked, ondisk::BlockState::dinode);
  });
}

}  // namespace corral
