#include "journal/live_blocks.h"

#include "journal/block_cache.h"

namespace corral {

void LiveBlocks::logged(BlockNo number, BlockOwner& owner, std::uint64_t set) {
  CHECK_INVARIANT(by_age_.empty() || by_age_.back().set <= set);
  LiveBlock& block = blocks_[number];
  block.number = number;
  block.set = owner.logged_in_ = set;
  block.owner = &owner;
  block.by_owner.unlink();
  owner.live_.push_back(block);
  block.by_age.unlink();
  by_age_.push_back(block);
}

void LiveBlocks::revoked(BlockNo number, std::uint64_t set) {
  const auto found = blocks_.find(number);
  if (found == blocks_.end()) return;
  if (found->second.by_owner.is_linked()) found->second.owner->logged_in_ = set;
  blocks_.erase(found);
}

void LiveBlocks::tail_moved(std::uint64_t set) {
  while (!by_age_.empty() && by_age_.front().set < set)
    blocks_.erase(blocks_.find(by_age_.front().number));
}

}  // namespace corral
