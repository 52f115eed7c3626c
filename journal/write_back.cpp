#include "journal/write_back.h"

#include <algorithm>

#include "base/disk/thin_pool.h"

namespace corral {

namespace {
constexpr std::size_t kBatchBlocks = 1024;
constexpr std::size_t kRunBlocks = 256;
}  // namespace

WriteBack::WriteBack(Executor& executor, BlockCache& cache) : executor_(executor), cache_(cache), progress_(executor) {}

WriteBack::~WriteBack() {
  abandon();
}

void WriteBack::add(std::uint64_t set, std::uint32_t log_block, std::vector<LoggedState> states) {
  auto checkpoint = std::make_unique<Checkpoint>();
  checkpoint->set = set;
  checkpoint->log_block = log_block;
  for (LoggedState& state : states) {
    Block& block = *state.block;
    if (block.owner_ == nullptr) continue;  // freed meanwhile: its revoke is in the running set
    block.committed_ = std::move(state.state);
    if (block.checkpoint_ == &refused_) continue;
    if (block.checkpoint_ != nullptr) --block.checkpoint_->outstanding;
    block.checkpoint_ = checkpoint.get();
    ++checkpoint->outstanding;
    checkpoint->blocks.push_back(std::move(state.block));
  }
  // Even an empty one holds the tail: its revokes are needed as long as older entries are in the log.
  checkpoints_.push_back(std::move(checkpoint));
}

void WriteBack::forget(Block& block) {
  if (block.checkpoint_ != nullptr) leave_checkpoint(block);
  freed_writing_ += block.writing_;
}

/// The caller has a reference to the block.
void WriteBack::leave_checkpoint(Block& block) {
  if (block.checkpoint_ == &refused_) refused_blocks_.erase(block.number());
  --block.checkpoint_->outstanding;
  block.checkpoint_ = nullptr;
  block.committed_ = nullptr;
}

const Checkpoint* WriteBack::oldest() {
  if (refused_hold_tail()) return &refused_;
  return checkpoints_.empty() ? nullptr : checkpoints_.front().get();
}

std::optional<std::uint32_t> WriteBack::tail() {
  const Checkpoint* checkpoint = oldest();
  return checkpoint != nullptr ? std::optional(checkpoint->log_block) : std::nullopt;
}

std::optional<std::uint64_t> WriteBack::oldest_set() {
  const Checkpoint* checkpoint = oldest();
  return checkpoint != nullptr ? std::optional(checkpoint->set) : std::nullopt;
}

bool WriteBack::refused_hold_tail() {
  pop_done();
  CHECK_INVARIANT(refused_.outstanding == refused_blocks_.size());
  return !refused_blocks_.empty() && (checkpoints_.empty() || refused_.set < checkpoints_.front()->set);
}

bool WriteBack::has_refused(const BlockOwner* owner) const {
  return std::ranges::any_of(refused_blocks_, [&](const auto& entry) { return entry.second->owner_ == owner; });
}

void WriteBack::relogged(std::uint64_t set, std::uint32_t log_block) {
  refused_.set = set;
  refused_.log_block = log_block;
}

void WriteBack::refuse(Block& block, const BlockBytesRef& state) {
  if (block.committed_ != state || block.checkpoint_ == &refused_) return;
  if (refused_blocks_.empty() || block.checkpoint_->set < refused_.set) {
    refused_.set = block.checkpoint_->set;
    refused_.log_block = block.checkpoint_->log_block;
  }
  --block.checkpoint_->outstanding;
  ++refused_.outstanding;
  block.checkpoint_ = &refused_;
  refused_blocks_.emplace(block.number(), &block);
}

Task<Result<>> WriteBack::retry_refused() {
  Result<> result;
  while (result && !refused_blocks_.empty()) {
    if (refused_blocks_.begin()->second->writing_ != 0) {
      co_await progress_.wait();
      continue;
    }
    const BlockRef block = refused_blocks_.begin()->second;
    ++block->writing_;
    co_await write_run(cache_.device(), {Write{block, block->committed_}}, result);
    if (block->checkpoint_ == &refused_) break;
  }
  co_return result;
}

void WriteBack::pop_done() {
  while (!checkpoints_.empty() && checkpoints_.front()->outstanding == 0)
    checkpoints_.pop_front();
}

std::vector<WriteBack::Write> WriteBack::next_batch(std::uint64_t last_set) {
  std::vector<Write> batch;
  for (const auto& checkpoint : checkpoints_) {
    if (checkpoint->set > last_set || batch.size() >= kBatchBlocks) break;
    if (checkpoint->outstanding == 0) continue;
    for (const BlockRef& block : checkpoint->blocks) {
      if (block->checkpoint_ == checkpoint.get() && block->writing_ == 0) batch.push_back({block, block->committed_});
    }
  }
  std::ranges::sort(batch, {}, [](const Write& write) { return write.block->number(); });
  return batch;
}

/// Takes adjacent blocks from the batch. It skips those that were freed, committed again or started meanwhile.
std::vector<WriteBack::Write> WriteBack::next_run(std::span<Write>& batch) {
  std::vector<Write> run;
  for (; !batch.empty() && run.size() < kRunBlocks; batch = batch.subspan(1)) {
    if (!run.empty() && batch.front().block->number() != run.back().block->number() + 1) break;
    Write write = std::move(batch.front());
    if (write.block->committed_ != write.state || write.block->writing_ != 0) continue;
    ++write.block->writing_;
    run.push_back(std::move(write));
  }
  return run;
}

Task<Result<>> WriteBack::write_to(Device& device, std::uint64_t last_set) {
  for (;;) {
    pop_done();
    if (checkpoints_.empty() || checkpoints_.front()->set > last_set) co_return Result<>{};
    std::vector<Write> batch = next_batch(last_set);
    if (batch.empty()) {
      bool all_in_place =
          std::ranges::all_of(checkpoints_, [&](const auto& c) { return c->set > last_set || c->outstanding == 0; });
      if (all_in_place) co_return Result<>{};
      co_await progress_.wait();
      continue;
    }
    CO_TRY_VOID(co_await write_batch(device, std::move(batch)));
  }
}

Task<Result<>> WriteBack::write_only(std::vector<BlockNo> numbers) {
  std::ranges::sort(numbers);
  for (;;) {
    std::erase_if(numbers, [this](BlockNo number) {
      return is_in_place(number) || !cache_.blocks_.at(number)->in_log() || refused_blocks_.contains(number);
    });
    if (numbers.empty()) co_return Result<>{};
    std::vector<Write> batch;
    for (const BlockNo number : numbers)
      if (Block* block = cache_.blocks_.at(number); block->writing_ == 0) batch.push_back({block, block->committed_});
    if (batch.empty()) co_await progress_.wait();
    CO_TRY_VOID(co_await write_batch(cache_.device(), std::move(batch)));
  }
}

std::size_t WriteBack::unwritten_up_to(std::uint64_t last_set) const {
  std::size_t blocks = 0;
  for (const auto& checkpoint : checkpoints_)
    if (checkpoint->set <= last_set) blocks += checkpoint->outstanding;
  return blocks;
}

bool WriteBack::is_in_place(BlockNo number) const {
  const auto found = cache_.blocks_.find(number);
  return found == cache_.blocks_.end() || found->second->clean();
}

Task<Result<>> WriteBack::write_batch(Device& device, std::vector<Write> batch) {
  Result<> result;
  Scope writes(executor_);
  for (std::span<Write> rest = batch; !rest.empty() && result;) {
    // A commit waits for started writes of freed blocks, and its own writes queue behind these.
    if (writes.running() >= device.geometry().queue_depth)
      co_await progress_.wait();
    else if (std::vector<Write> run = next_run(rest); !run.empty())
      writes.spawn(write_run(device, std::move(run), result));
  }
  batch.clear();
  co_await writes.join();
  co_return result;
}

Task<void> WriteBack::write_run(Device& device, std::vector<Write> run, Result<>& result) {
  std::vector<WriteSpan> spans;
  spans.reserve(run.size());
  for (const Write& write : run)
    spans.push_back(write.state->buffer.span());
  std::uint64_t offset = cache_.geometry().offset_bytes(run.front().block->number());
  Result<> written = co_await device.write(offset, spans, WriteMode::cached);
  if (is_pool_full(written) && run.size() > 1) {
    // A new block must not hold back its neighbours, which have their space.
    for (Write& write : run)
      co_await write_run(device, {std::move(write)}, result);
    co_return;
  }
  for (Write& write : run) {
    Block& block = *write.block;
    --block.writing_;
    if (block.owner_ == nullptr && freed_writing_ > 0) --freed_writing_;
    if (written) in_place(block, write.state);
    if (is_pool_full(written)) refuse(block, write.state);
    write.state = nullptr;
  }
  if (!written && !is_pool_full(written) && result) result = std::move(written);
  progress_.notify_all();
}

void WriteBack::in_place(Block& block, const BlockBytesRef& state) {
  ++written_;
  if (block.committed_ != state) return;  // committed anew, or freed, while it was being written
  leave_checkpoint(block);
}

Task<void> WriteBack::freed_written() {
  while (freed_writing_ != 0)
    co_await progress_.wait();
}

void WriteBack::abandon() {
  while (!refused_blocks_.empty()) {
    const BlockRef block = refused_blocks_.begin()->second;
    leave_checkpoint(*block);
  }
  for (auto& checkpoint : checkpoints_) {
    for (const BlockRef& block : checkpoint->blocks) {
      if (block->checkpoint_ != checkpoint.get()) continue;
      block->checkpoint_ = nullptr;
      block->committed_ = nullptr;
    }
  }
  checkpoints_.clear();
}

}  // namespace corral
