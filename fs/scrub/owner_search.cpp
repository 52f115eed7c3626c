#include "fs/scrub/owner_search.h"

#include <algorithm>
#include <vector>

namespace corral::scrub {

OwnerSearch::OwnerSearch(ResourceGroups& groups, Checker& checker, BlockNo block, BlockNo first)
    : groups_(groups),
      checker_(checker),
      block_(block),
      next_group_(groups.find(block)),
      groups_left_(groups.count()),
      inodes_{first} {
  CHECK_INVARIANT(next_group_ < groups_left_);
}

Task<Result<>> OwnerSearch::list_next_group() {
  const std::size_t index = next_group_;
  CO_TRY(const Verdict verdict, co_await checker_.check_group(index, Checker::Repairs::none));
  if (verdict.is_sound()) {
    CO_TRY(const BitmapView bitmap, co_await checker_.bitmaps().take(index));
    const GroupArea group = groups_.at(index);
    for (std::uint32_t at = 0; at < group.blocks(); ++at) {
      at = bitmap.find(ondisk::BlockState::dinode, at);
      if (at < group.blocks()) inodes_.push_front(group.block_at(at));
    }
    std::ranges::rotate(inodes_, std::ranges::find_if(inodes_, [this](BlockNo inode) { return inode < block_; }));
  }
  next_group_ = (index != 0 ? index : groups_.count()) - 1;
  --groups_left_;
  co_return Result<>{};
}

Task<Result<>> OwnerSearch::step() {
  CHECK_INVARIANT(!is_over());
  if (inodes_.empty()) co_return co_await list_next_group();
  const Subject subject{.address = inodes_.front()};
  Result<Verdict> verdict = Verdict();
  // The glock of a system file may be held for as long as a node is mounted.
  const bool is_system = co_await checker_.is_system_inode(subject.address);
  if (!is_system) verdict = co_await checker_.look_for(block_, subject, file_block_);
  if (!verdict && !is_damage(verdict)) co_return std::unexpected(verdict.error());
  is_found_ = verdict && verdict->has_sought;
  file_block_ = verdict ? verdict->resume.value_or(0) : 0;
  if (file_block_ == 0) inodes_.pop_front();
  co_return Result<>{};
}

}  // namespace corral::scrub
