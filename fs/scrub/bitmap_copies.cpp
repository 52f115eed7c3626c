#include "fs/scrub/bitmap_copies.h"

namespace corral::scrub {

Task<Result<BitmapView>> BitmapCopies::take(std::size_t index) {
  const Result<GroupUse> use = co_await groups_.use(index, 0);
  if (is_damage(use)) copies_.try_emplace(index);
  if (!use) co_return std::unexpected(use.error());
  if (bytes_ > limit_bytes_) {
    copies_.clear();
    bytes_ = 0;
  }
  std::vector<std::byte>& copy = copies_[index];
  bytes_ -= copy.size();
  copy = use->group().bitmap().copy();
  bytes_ += copy.size();
  co_return BitmapView(copy);
}

Task<Result<std::optional<BlockNo>>> BitmapCopies::first_not_in(ondisk::BlockState state, Extent extent) {
  const std::size_t index = groups_.find(extent.start);
  CHECK_INVARIANT(index < groups_.count() && groups_.at(index).contains(extent.start + (extent.length - 1)));
  const std::uint32_t first = groups_.at(index).index_of(extent.start);
  if (const auto old = copies_.find(index); old != copies_.end()) {
    if (old->second.empty() || BitmapView(old->second).all_in(state, first, extent.length)) co_return std::nullopt;
  }
  const Result<BitmapView> bitmap = co_await take(index);
  if (!bitmap && !is_damage(bitmap)) co_return std::unexpected(bitmap.error());
  for (std::uint32_t i = 0; bitmap && i < extent.length; ++i)
    if (bitmap->at(first + i) != state) co_return extent.start + i;
  co_return std::nullopt;
}

}  // namespace corral::scrub
