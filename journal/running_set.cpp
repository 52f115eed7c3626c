#include "journal/running_set.h"

#include <utility>

#include "base/check.h"
#include "journal/log_format.h"

namespace corral {

std::uint32_t RunningSet::log_blocks(const ondisk::Geometry& geometry, TransactionSize more) const {
  // Blocks that are not chosen yet count as journaled data, whose descriptors hold the fewest entries.
  return log_blocks_for(geometry, metadata_, journaled_data_ + open_size_.blocks + more.blocks,
                        revokes_.size() + open_size_.revokes + more.revokes) +
         1;
}

void RunningSet::begin_transaction(TransactionSize size) {
  ++open_;
  open_size_.blocks += size.blocks;
  open_size_.revokes += size.revokes;
}

void RunningSet::end_transaction(TransactionSize unused) {
  open_size_.blocks -= unused.blocks;
  open_size_.revokes -= unused.revokes;
  if (--open_ == 0) all_ended_.notify_all();
}

Task<void> RunningSet::wait_until_ended() {
  while (open_ != 0)
    co_await all_ended_.wait();
}

std::size_t RunningSet::add(Block& block, bool journaled_data) {
  --open_size_.blocks;
  ++(journaled_data ? journaled_data_ : metadata_);
  // A revoke in the same commit would cancel this change too.
  revokes_.erase(block.number());
  blocks_.emplace_back(&block);
  return blocks_.size() - 1;
}

void RunningSet::drop(std::size_t place, bool journaled_data) {
  --(journaled_data ? journaled_data_ : metadata_);
  blocks_[place] = nullptr;
}

void RunningSet::revoke(BlockNo number) {
  --open_size_.revokes;
  revokes_.insert(number);
}

void RunningSet::order(OrderedData& data) {
  if (data.ordered_in_ == number_) return;
  data.ordered_in_ = number_;
  ordered_.push_back(&data);
}

RunningSet::Changes RunningSet::set_aside() {
  CHECK_INVARIANT(open_ == 0);
  metadata_ = journaled_data_ = 0;
  const std::set<BlockNo> revokes = std::exchange(revokes_, {});
  return {.set = number_++,
          .blocks = std::exchange(blocks_, {}),
          .revokes = {revokes.begin(), revokes.end()},
          .ordered = std::exchange(ordered_, {})};
}

}  // namespace corral
