/// Telling the device about free blocks: FITRIM, and -o discard after every commit. Blocks are held (out of play) while
/// a discard of them is under way, for what is written to them meanwhile could be lost.
#include <algorithm>

#include "fs/core/space/allocator_impl.h"

namespace corral {

namespace {
/// How often a trim that waits for a glock checks whether a node has died.
constexpr Duration kBetweenRecoveryChecks = std::chrono::milliseconds(100);
/// A failed try-lock makes a live holder demote, so blocked groups are tried once more after this time.
constexpr Duration kBeforeSecondTry = std::chrono::seconds(1);

Task<void> use_group_until_cancelled(ResourceGroups& groups, std::size_t index, CancellationToken& token,
                                     Result<GroupUse>& use, Event& ended) {
  const CancellationScope cancellable(token);
  use = co_await groups.use(index, 0);
  ended.set();
}
}  // namespace

void Allocator::Impl::discard_later(std::size_t index, std::vector<BlockRun> runs) {
  discards.push_back({index, std::move(runs), groups.at(index).times_forgotten()});
  work.set();
}

Task<Result<>> Allocator::Impl::discard_run(ResourceGroup& group, BlockRun run) {
  const ondisk::Geometry& geometry = volume.geometry;
  co_return co_await volume.device.discard(geometry.offset_bytes(group.block_at(run.first)),
                                           geometry.offset_bytes(BlockNo(run.length)));
}

Task<void> Allocator::Impl::discard_queued() {
  while (!discards.empty()) {
    const Discard next = std::move(discards.front());
    discards.pop_front();
    ++discards_running;
    const auto use = co_await groups.use(next.group, 0);
    ResourceGroup& group = groups.at(next.group);
    for (const BlockRun run : next.runs) {
      if (group.times_forgotten() != next.times_forgotten) break;
      if (use && discarding) {
        const auto discarded = co_await discard_run(group, run);
        if (!discarded) {
          discarding = false;
          volume.log.warning("the device refuses to discard, turning discards off: {}", discarded.error().describe());
        }
      }
      group.unhold(run);
    }
    --discards_running;
    discards_done.notify_all();
  }
}

Task<void> Allocator::Impl::discards_finished() {
  while (discards_running != 0 || !discards.empty())
    co_await discards_done.wait();
}

Task<Result<std::uint64_t>> Allocator::trim(std::uint64_t start_bytes, std::uint64_t length_bytes,
                                            std::uint64_t minimum_bytes, std::stop_token stop, SkippedGroups* skipped) {
  Volume& volume = impl_->volume;
  CO_TRY_VOID(volume.check_writable());
  CO_TRY_VOID(co_await impl_->groups.refresh());
  const std::uint64_t granularity = volume.device.geometry().discard_granularity_bytes;
  if (granularity == 0) co_return fail(EOPNOTSUPP, "{}: the device does not support discard", volume.device.name());
  const std::uint32_t shift = volume.geometry.block_shift();
  const std::uint64_t start = start_bytes >> shift;
  const std::uint64_t end = start + (length_bytes >> shift);
  const std::uint64_t least = std::max<std::uint64_t>(1, granularity >> shift);
  const std::uint64_t minimum = std::max(least, volume.geometry.blocks_for(minimum_bytes));
  const ResourceGroup& last = impl_->groups.at(impl_->groups.count() - 1);
  if (end <= start || start >= last.first_block().value + last.blocks())
    co_return fail(EINVAL, "{}: the range to trim contains no block of the volume", volume.device.name());

  std::vector<std::pair<std::size_t, BlockRun>> left;
  for (std::size_t index = 0; index < impl_->groups.count(); ++index) {
    const ResourceGroup& group = impl_->groups.at(index);
    const std::uint64_t first = group.first_block().value;
    const std::uint64_t from = std::max(start, first);
    const std::uint64_t to = std::min(end, first + group.blocks());
    if (from >= to) continue;
    const BlockRun range{static_cast<std::uint32_t>(from - first), static_cast<std::uint32_t>(to - from)};
    left.emplace_back(index, range);
  }
  std::uint64_t discarded_blocks = 0;
  std::uint64_t damaged = 0;
  for (const bool is_second_try : {false, true}) {
    if (is_second_try && !left.empty()) co_await volume.executor.sleep_for(kBeforeSecondTry);
    for (const auto& [index, range] : std::exchange(left, {})) {
      const Impl::Trim what{.range = range, .minimum_blocks = minimum, .thorough = minimum == least, .stop = stop};
      CO_TRY(const Impl::Trimmed outcome, co_await impl_->trim_group(index, what, discarded_blocks));
      if (outcome == Impl::Trimmed::blocked) left.emplace_back(index, range);
      if (outcome == Impl::Trimmed::damaged) ++damaged;
    }
  }
  if (skipped != nullptr) *skipped = {.blocked = left.size(), .damaged = damaged};
  co_return discarded_blocks << shift;
}

/// The result is not held if the glock would have to be waited for during a recovery.
Task<Result<GroupUse>> Allocator::Impl::use_unless_blocked(std::size_t index) {
  const LockSpace& locks = volume.glocks.lock_space();
  const GlockRef glock = volume.glocks.get(GlockType::resource_group, groups.at(index).address().value);
  const auto may_be_blocked = [&] { return locks.awaits_recovery() && glock->node_mode() != GlockMode::exclusive; };
  if (may_be_blocked()) {
    CO_TRY(const auto holder, co_await glock->attempt(GlockMode::exclusive));
    if (!holder) co_return GroupUse();
  }
  Result<GroupUse> use;
  CancellationToken token(volume.executor);
  Event ended(volume.executor);
  Scope waiting(volume.executor);
  waiting.spawn(use_group_until_cancelled(groups, index, token, use, ended));
  while (!co_await ended.wait_until(volume.executor.now() + kBetweenRecoveryChecks))
    if (may_be_blocked() || CancellationToken::is_abandoned()) token.cancel();
  if (CancellationToken::is_abandoned()) co_return fail(EINTR);
  if (!use && use.error().code() == EINTR) co_return GroupUse();
  co_return use;
}

Task<Result<Allocator::Impl::Trimmed>> Allocator::Impl::trim_group(std::size_t index, Trim what,
                                                                   std::uint64_t& discarded_blocks) {
  if (what.stop.stop_requested()) co_return fail(ECANCELED, "{}: trimming was interrupted", volume.device.name());
  ResourceGroup& group = groups.at(index);
  Result<GroupUse> use = co_await use_unless_blocked(index);
  // The free blocks of a damaged bitmap may hold data.
  const auto is_usable = [&] { return use && use->held() && !group.is_damaged(); };
  const auto why_not = [&]() -> Result<Trimmed> {
    if (group.is_damaged() || is_unusable_group(use)) return Trimmed::damaged;
    if (!use) return std::unexpected(use.error());
    return Trimmed::blocked;
  };
  if (!is_usable()) co_return why_not();
  if ((group.header().flags & ondisk::kRgrpTrimmed) != 0) co_return Trimmed::done;
  const std::uint64_t frees = group.times_freed();
  bool all = what.thorough && what.range.length == group.blocks() && !group.awaits_commit();
  for (std::uint32_t at = what.range.first; at < what.range.end();) {
    BlockRun run = group.bitmap().next_free_run(at);
    if (run.length == 0 || run.first >= what.range.end()) break;
    run.length = std::min(run.length, what.range.end() - run.first);
    at = run.end();
    if (run.length > group.available()) {
      all = false;  // promised to requests, which must be able to take it now
      continue;
    }
    if (run.length < what.minimum_blocks) continue;
    CO_TRY_VOID(co_await discard_held(group, run));
    discarded_blocks += run.length;
    if (what.stop.stop_requested()) co_return fail(ECANCELED, "{}: trimming was interrupted", volume.device.name());
    if (!use->overdue()) continue;
    // A device takes its time for many extents. What the others free meanwhile is not seen here.
    all = false;
    use = GroupUse();
    use = co_await use_unless_blocked(index);
    if (!is_usable()) co_return why_not();
  }
  if (all) CO_TRY_VOID(co_await mark_trimmed(group, frees));
  co_return Trimmed::done;
}

/// The blocks are out of play meanwhile; the caller uses the group.
Task<Result<>> Allocator::Impl::discard_held(ResourceGroup& group, BlockRun run) {
  group.hold(run);
  ++discards_running;
  Result<> discarded = co_await discard_run(group, run);
  group.unhold(run);
  --discards_running;
  discards_done.notify_all();
  if (!discarded && discarded.error().code() == EOPNOTSUPP)
    co_return fail(EOPNOTSUPP, "{}: the device does not support discard", volume.device.name());
  co_return discarded;
}

/// Only a hint, not worth waiting for the end of a freeze with the group held.
Task<Result<>> Allocator::Impl::mark_trimmed(ResourceGroup& group, std::uint64_t frees) {
  const auto changing = volume.try_change();
  if (!changing) co_return Result<>{};
  CO_TRY(Transaction transaction, co_await volume.journal->begin({.blocks = 1}));
  if (group.times_freed() == frees) group.set_flag(transaction, ondisk::kRgrpTrimmed, true);
  co_return Result<>{};
}

}  // namespace corral
