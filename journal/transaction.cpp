#include <cstring>
#include <utility>

#include "journal/journal.h"

namespace corral {

Transaction::Transaction(Transaction&& other) noexcept
    : journal_(std::exchange(other.journal_, nullptr)), unused_(other.unused_) {}

Transaction::~Transaction() {
  if (journal_ != nullptr) journal_->end(*this);
}

std::span<std::byte> Transaction::modify(Block& block) {
  return add(block, false);
}

std::span<std::byte> Transaction::modify_data(Block& block) {
  return add(block, true);
}

std::span<std::byte> Transaction::modify_times(Block& block) {
  return add(block, false, true);
}

std::span<std::byte> Transaction::add(Block& block, bool journaled_data, bool times_only) {
  CHECK_INVARIANT(block.valid_ && block.owner_ != nullptr);
  RunningSet& running = journal_->running_;
  if (!block.pinned_) {
    CHECK_INVARIANT(unused_.blocks > 0);
    --unused_.blocks;
    block.pinned_ = true;
    journal_->live_.logged(block.number(), *block.owner_, running.number());
    block.journaled_data_ = journaled_data;
    block.running_index_ = running.add(block, journaled_data);
  }
  if (!times_only) block.owner_->contents_logged_in_ = running.number();
  CHECK_INVARIANT(block.journaled_data_ == journaled_data);
  if (block.bytes_->use_count() > 1) {
    BlockBytesRef copy(new BlockBytes(block.bytes_->buffer.size()));
    std::memcpy(copy->buffer.data(), block.bytes_->buffer.data(), copy->buffer.size());
    block.bytes_ = std::move(copy);
  }
  return block.bytes_->buffer.span();
}

void Transaction::revoke(BlockNo number) {
  CHECK_INVARIANT(unused_.revokes > 0);
  --unused_.revokes;
  journal_->running_.revoke(number);
  journal_->live_.revoked(number, journal_->running_.number());
}

void Transaction::free_block(BlockNo number) {
  revoke(number);
  RunningSet& running = journal_->running_;
  BlockCache& cache = journal_->cache_;
  auto found = cache.blocks_.find(number);
  if (found == cache.blocks_.end()) return;
  BlockRef block(found->second);
  if (block->pinned_) {
    block->pinned_ = false;
    running.drop(block->running_index_, block->journaled_data_);
  }
  journal_->write_back_.forget(*block);
  cache.forget(*block);
}

void Transaction::order(OrderedData& data) {
  journal_->running_.order(data);
}

}  // namespace corral
