/// Journal::sync(): before another node may change a glock's blocks, no replay of this journal may write them.
///
/// There are two ways. Moving the tail past the blocks also writes all older changes in place. Revoking the blocks
/// writes only them, but costs a further round trip for the revoke block. Each round takes the cheaper way, for all
/// glocks that are waiting.
#include <algorithm>

#include "base/disk/thin_pool.h"
#include "journal/journal.h"

namespace corral {

namespace {
/// At 3,000 IOPS and 5 ms, so many writes cost as much as the round trip of a revoke block.
constexpr std::size_t kBlocksPerTrip = 16;
/// Another node is then probably walking this node's new files, and an empty log makes the next hand-overs free.
constexpr std::uint32_t kRevokesBeforeWriteBack = 3;
}  // namespace

Task<Result<>> Journal::sync(const BlockOwner& owner) {
  Leaving leaving;
  leaving.owner = &owner;
  leaving_.push_back(leaving);
  while (!owner.live_.empty() || owner.logged_in_ > committed_set_) {
    if (write_back_.has_refused(&owner)) co_return fail_pool_full(cache_.device().name());
    CO_TRY_VOID(co_await commit_up_to(owner.logged_in_));
    // Glocks are demoted by the hundred. The others of this batch join the round, or find their work done.
    co_await executor_.yield();
    const Mutex::Guard round = co_await handing_over_.lock();
    if (!owner.live_.empty()) CO_TRY_VOID(co_await clear_leaving());
  }
  // If the newest header were damaged, a replay would use the one before, and overwrite the next node's changes. So the
  // committer writes another header, even with nothing to commit.
  if (owner.logged_in_ != 0) work_.set();
  co_return Result<>{};
}

std::vector<BlockNo> Journal::leaving_blocks() const {
  std::vector<BlockNo> blocks;
  for (const Leaving& leaving : leaving_) {
    for (const LiveBlock& block : leaving.owner->live_)
      if (block.set <= committed_set_) blocks.push_back(block.number);
  }
  return blocks;
}

Task<Result<>> Journal::clear_leaving() {
  if (failed_) co_return fail(EIO);
  std::uint64_t set = 0;
  for (const Leaving& leaving : leaving_) {
    const auto& live = leaving.owner->live_;
    // No round could clear a block behind the tail, so sync() would spin.
    CHECK_INVARIANT(live.empty() || live.front().set >= log_.tail().set);
    if (!live.empty() && live.back().set <= committed_set_) set = std::max(set, live.back().set);
  }
  const std::vector<BlockNo> blocks = leaving_blocks();
  if (!has_refused_blocks() && write_back_.unwritten_up_to(set) > (2 * blocks.size()) + kBlocksPerTrip) {
    CO_TRY_VOID(co_await finish_write_back(co_await write_back_.write_only(blocks)));
    CO_TRY(const bool revoked, co_await revoke_leaving());
    if (revoked) co_return Result<>{};
  }
  co_return co_await move_tail_past(set);
}

/// Revokes the blocks that are in place. The commit flushes the device before its header, so they are stable by then.
/// Returns false if the log has no space for that.
Task<Result<bool>> Journal::revoke_leaving() {
  const Mutex::Guard guard = co_await flushing_.lock();
  std::vector<BlockNo> blocks = leaving_blocks();
  std::erase_if(blocks, [this](BlockNo number) { return !write_back_.is_in_place(number); });
  if (blocks.empty()) co_return true;
  const TransactionSize size{.revokes = static_cast<std::uint32_t>(blocks.size())};
  if (!fits(size)) co_return false;
  CHECK_INVARIANT(!frozen_);
  running_.begin_transaction(size);
  {
    Transaction transaction(*this, size);
    for (const BlockNo number : blocks)
      transaction.revoke(number);
  }
  CO_TRY_VOID(co_await commit_running_set(ondisk::kLogHeadFlushNormal));
  if (++revoking_commits_ == kRevokesBeforeWriteBack) start_write_back();
  co_return true;
}

Task<Result<>> Journal::move_tail_past(std::uint64_t set) {
  while (log_.tail().set <= set) {
    if (failed_) co_return fail(EIO);
    CO_TRY_VOID(co_await finish_write_back(co_await write_back_.write(set)));
    const Mutex::Guard guard = co_await flushing_.lock();
    // Another coroutine's commit may have moved the tail while this one waited for its turn.
    if (log_.tail().set <= set) CO_TRY_VOID(co_await commit_running_set(ondisk::kLogHeadFlushNormal, Refused::relog));
  }
  co_return Result<>{};
}

}  // namespace corral
