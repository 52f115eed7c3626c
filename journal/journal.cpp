#include "journal/journal.h"

#include <algorithm>

#include "base/disk/thin_pool.h"

namespace corral {

namespace {
/// Log blocks never given to transactions, so that a header that moves the tail always fits.
constexpr std::uint32_t kSpareLogBlocks = 8;
/// Refused blocks are in the log twice while they are relogged, and the largest transaction must still fit.
constexpr std::uint32_t kRefusedLogShare = 3;
}  // namespace

Journal::Journal(Executor& executor, BlockCache& cache, JournalMap map, Options options, Logger logger)
    : executor_(executor),
      cache_(cache),
      options_(std::move(options)),
      logger_(std::move(logger)),
      log_(executor, cache.device(), cache.geometry(), std::move(map),
           {.journal = options_.id,
            .inode = options_.inode,
            .head = options_.head_block,
            .sequence = options_.next_sequence,
            .lineage = options_.lineage}),
      write_back_(executor, cache),
      running_(executor),
      begin_turn_(executor),
      flushing_(executor),
      handing_over_(executor),
      may_begin_(executor),
      work_(executor),
      space_wanted_(executor),
      stop_(executor),
      background_(executor) {}

Journal::~Journal() {
  for (const BlockRef& block : running_.blocks())
    if (block != nullptr) block->pinned_ = false;
}

void Journal::start() {
  background_.spawn(run_committer());
  background_.spawn(run_write_back());
}

Task<Result<>> Journal::show_use() {
  Mutex::Guard guard = co_await flushing_.lock();
  co_return co_await commit_running_set(ondisk::kLogHeadFlushNormal);
}

std::uint32_t Journal::max_transaction_blocks() const {
  return log_.size_blocks() / 4;
}

std::uint32_t Journal::free_log_blocks() const {
  std::uint32_t taken = log_.used_blocks() + committing_log_blocks_ + running_.log_blocks(cache_.geometry());
  return taken + kSpareLogBlocks >= log_.size_blocks() ? 0 : log_.size_blocks() - kSpareLogBlocks - taken;
}

bool Journal::fits(TransactionSize size) const {
  size.blocks += refused_blocks();
  return log_.used_blocks() + committing_log_blocks_ + running_.log_blocks(cache_.geometry(), size) + kSpareLogBlocks <
         log_.size_blocks();
}

/// Blocks that a thin pool has refused may need the whole log.
std::uint32_t Journal::usable_blocks() const {
  return has_refused_blocks() ? log_.size_blocks() : std::min(log_.size_blocks(), options_.most_replayed_blocks);
}

bool Journal::is_replay_too_long() const {
  return log_.used_blocks() + committing_log_blocks_ + running_.log_blocks(cache_.geometry()) > usable_blocks();
}

Task<Result<Transaction>> Journal::begin(TransactionSize size) {
  if (log_blocks_for(cache_.geometry(), 0, size.blocks, size.revokes) > max_transaction_blocks()) {
    co_return fail(ENOSPC, "journal {}: a transaction of {} blocks and {} revokes does not fit its {} blocks",
                   options_.id.value, size.blocks, size.revokes, log_.size_blocks());
  }
  const WaitScope waiting(WaitKind::journal);
  const std::optional<Mutex::Guard> turn = co_await begin_turn_.lock_unless_cancelled();
  for (;;) {
    if (failed_ || stopped_) co_return fail(EIO);
    if (!turn || CancellationToken::is_cancelled()) co_return fail(EINTR);
    if (!setting_aside_) {
      if (fits(size) && !is_replay_too_long()) break;
      ++counters_.waits_for_space;
      space_wanted_.set();
    }
    co_await may_begin_.wait_interruptibly();
  }
  CHECK_INVARIANT(!frozen_);
  CancellationToken::begin_to_change();
  ++counters_.transactions;
  running_.begin_transaction(size);
  co_return Transaction(*this, size);
}

void Journal::end(Transaction& transaction) {
  running_.end_transaction(transaction.unused_);
  if (running_.empty()) return;
  if (!work_.is_set()) work_.set();
  if (running_.log_blocks(cache_.geometry()) > usable_blocks() / 3) space_wanted_.set();
}

Task<Result<>> Journal::flush() {
  return commit_up_to(running_.number());
}

/// What was changed before the call, of these sets.
Task<Result<>> Journal::commit_up_to(std::uint64_t set) {
  const WaitScope waiting(WaitKind::journal);
  // An empty running set has nothing to wait for, but a set on its way to the log may hold the caller's changes.
  if (running_.empty()) set = std::min(set, running_.number() - 1);
  while (committed_set_ < set) {
    const Mutex::Guard guard = co_await flushing_.lock();
    if (committed_set_ >= set) break;
    CO_TRY_VOID(co_await commit_running_set(ondisk::kLogHeadFlushNormal));
  }
  if (failed_) co_return fail(EIO);
  co_return Result<>{};
}

Task<Result<>> Journal::flush_with_device() {
  return flush_with_device(running_.number());
}

Task<Result<>> Journal::flush_with_device(const BlockOwner& owner, bool data_only) {
  return flush_with_device(data_only ? owner.contents_logged_in_ : owner.logged_in_);
}

Task<Result<>> Journal::flush_with_device(std::uint64_t set) {
  // That set's commit has yet to begin, and flushes the device itself; one that is under way may have done so before.
  const bool commits = set == running_.number() && !running_.empty();
  CO_TRY_VOID(co_await commit_up_to(set));
  if (commits) co_return Result<>{};
  Result<> flushed = co_await cache_.device().flush();
  check_failure(flushed);
  co_return flushed;
}

/// The caller holds flushing_.
Task<Result<>> Journal::commit_running_set(std::uint32_t header_flags, Refused refused) {
  if (failed_) co_return fail(EIO);
  Commit commit = co_await set_aside(refused);
  if (commit.tail.block != log_.tail().block) revoking_commits_ = 0;
  Result<> result = failed_ ? fail(EIO) : co_await write_commit(commit, header_flags);
  for (const LoggedState& state : commit.states)
    --state.block->logging_;
  committing_log_blocks_ = 0;
  committing_ordered_.clear();
  if (result) {
    committed_set_ = commit.set;
    live_.tail_moved(log_.tail().set);
    ++counters_.flushes;
    counters_.logged_blocks += commit.states.size();
    counters_.revokes += commit.revokes.size();
    if (options_.on_commit) options_.on_commit();
  }
  check_failure(result);
  may_begin_.notify_all();
  co_return result;
}

/// Adds the refused blocks to the running set, which is about to be set aside. One header then commits their new copies
/// and moves the tail past the old ones.
Result<> Journal::relog_refused() {
  const TransactionSize size{.blocks = refused_blocks()};
  if (!fits({}) || log_blocks_for(cache_.geometry(), 0, size.blocks, 0) > log_.size_blocks() / kRefusedLogShare)
    return fail_device(ENOSPC, "{}: the thin pool is full, and the journal cannot keep {} blocks until it is enlarged",
                       cache_.device().name(), size.blocks);
  running_.begin_transaction(size);
  Transaction transaction(*this, size);
  for (const auto& [number, block] : write_back_.refused())
    transaction.add(*block, block->journaled_data_, /*times_only=*/true);
  write_back_.relogged(running_.number(), log_.head());
  return {};
}

Task<Journal::Commit> Journal::set_aside(Refused refused) {
  setting_aside_ = true;
  co_await running_.wait_until_ended();
  if (refused == Refused::relog && write_back_.refused_hold_tail()) check_failure(relog_refused());
  committing_log_blocks_ = running_.log_blocks(cache_.geometry());
  RunningSet::Changes changes = running_.set_aside();
  Commit commit;
  commit.set = changes.set;
  commit.revokes = std::move(changes.revokes);
  const ondisk::Epoch epoch = options_.epoch();
  log_.set_epoch(epoch);
  for (BlockRef& block : changes.blocks) {
    if (block == nullptr) continue;
    CHECK_INVARIANT(block->bytes_->use_count() == 1);
    if (!block->journaled_data_) ondisk::seal(block->bytes_->buffer.span(), block->number(), epoch);
    block->pinned_ = false;
    ++block->logging_;
    commit.states.push_back({block, block->bytes_, block->journaled_data_});
  }
  if (options_.header_extras) commit.extras = options_.header_extras();
  committing_ordered_ = std::move(changes.ordered);
  // Now and not when the header is written: a block that a later transaction frees holds the tail no longer, but until
  // that transaction commits a replay needs what the log has of it.
  commit.tail = {
      .block = write_back_.tail().value_or(log_.head()),
      .set = write_back_.oldest_set().value_or(committing_log_blocks_ > 1 ? commit.set : commit.set + 1),
  };
  work_.reset();
  setting_aside_ = false;
  may_begin_.notify_all();
  co_return commit;
}

namespace {
Task<void> store_result(Task<Result<>> step, Result<>& result) {
  result = co_await step;
}
}  // namespace

Task<Result<>> Journal::write_commit(Commit& commit, std::uint32_t header_flags) {
  const std::uint32_t log_blocks = committing_log_blocks_ - 1;
  const std::uint32_t start = log_.head();
  // Log blocks mean nothing without the header, so they need not wait for the ordered data.
  Result<> ordered;
  Scope beside(executor_);
  beside.spawn(store_result(write_ordered(), ordered));
  const Result<> logged = co_await log_.write_set(commit.states, commit.revokes);
  co_await beside.join();
  CO_TRY_VOID(ordered);
  CO_TRY_VOID(logged);
  // After this commit freed blocks may be used again: no older write may still be on its way to them.
  co_await write_back_.freed_written();
  CO_TRY_VOID(co_await cache_.device().flush());
  CO_TRY_VOID(co_await log_.write_header(log_blocks, commit.tail, header_flags, commit.extras));
  if (log_blocks != 0) write_back_.add(commit.set, start, commit.states);
  if (log_.used_blocks() > usable_blocks() / 2) space_wanted_.set();
  co_return Result<>{};
}

namespace {
Task<void> write_one_ordered(OrderedData& data, Result<>& result) {
  Result<> written = co_await data.write_ordered();
  if (!written && result) result = std::unexpected(written.error().within("file data that the commit points to"));
}
}  // namespace

Task<Result<>> Journal::write_ordered() {
  Result<> result;
  Scope writes(executor_);
  std::vector<OrderedData*> ordered = committing_ordered_;
  for (OrderedData* data : ordered)
    writes.spawn(write_one_ordered(*data, result));
  co_await writes.join();
  committing_ordered_.clear();
  may_begin_.notify_all();
  co_return result;
}

/// Follows each write-back. If blocks were refused, all others are written too, so that relogging frees the whole log.
Task<Result<>> Journal::finish_write_back(Result<> written) {
  if (written && has_refused_blocks() && !failed_) {
    if (!stopped_ && !std::exchange(retrying_, true)) background_.spawn(run_retries());
    written = co_await write_back_.write(committed_set_);
  }
  check_failure(written);
  co_return written;
}

Task<void> Journal::run_retries() {
  logger_.warning("jid={}: the thin pool is full: new metadata stays in the journal", options_.id.value);
  while (has_refused_blocks()) {
    if (co_await stop_.wait_until(executor_.now() + kPoolRetryInterval)) break;
    if (failed_) break;
    check_failure(co_await write_back_.retry_refused());
  }
  retrying_ = false;
}

Task<Result<>> Journal::write_all_in_place() {
  Result<> written = co_await write_back_.retry_refused();
  if (written) written = co_await write_back_.write(committed_set_);
  CO_TRY_VOID(co_await finish_write_back(std::move(written)));
  if (has_refused_blocks()) co_return fail_pool_full(cache_.device().name());
  co_return Result<>{};
}

/// Writes the older half of the committed sets in place, then moves the tail past it. Blocks that change all the time
/// are in the newer half. Writing them would free no log space, and would delay every fsync meanwhile.
Task<Result<>> Journal::make_space() {
  const std::uint64_t newer_sets = (committed_set_ - write_back_.oldest_set().value_or(committed_set_)) / 2;
  CO_TRY_VOID(co_await finish_write_back(co_await write_back_.write_in_background(committed_set_ - newer_sets)));
  Mutex::Guard guard = co_await flushing_.lock();
  const bool tail_can_move = write_back_.tail().value_or(log_.head()) != log_.tail().block;
  // Open transactions may have reserved the log. The commit waits for them, so that begin() does not spin.
  if (running_.empty() && !running_.any_open() && !tail_can_move && !write_back_.refused_hold_tail())
    co_return Result<>{};
  co_return co_await commit_running_set(ondisk::kLogHeadFlushNormal, Refused::relog);
}

Task<Result<>> Journal::empty_log() {
  CO_TRY_VOID(co_await flush());
  CO_TRY_VOID(co_await write_all_in_place());
  co_return co_await make_space();
}

/// The one used block is the header that has moved the tail to itself.
std::optional<LogPosition> Journal::position_if_empty() const {
  if (failed_ || flushing_.locked() || !running_.empty() || log_.used_blocks() > 1) return std::nullopt;
  return LogPosition{.block = log_.head(), .sequence = log_.next_sequence()};
}

Task<void> Journal::run_write_back() {
  while (!stopped_ && !failed_) {
    co_await space_wanted_.wait();
    space_wanted_.reset();
    if (stopped_ || failed_) co_return;
    // A failure is remembered by the journal itself.
    static_cast<void>(co_await make_space());
    may_begin_.notify_all();
  }
}

void Journal::start_write_back() {
  if (!stopped_ && !failed_) background_.spawn(write_committed());
}

Task<void> Journal::write_committed() {
  // A failure is remembered by the journal itself.
  static_cast<void>(co_await finish_write_back(co_await write_back_.write_in_background(committed_set_)));
}

Task<void> Journal::run_committer() {
  while (!stopped_ && !failed_) {
    co_await work_.wait();
    bool stopping = co_await stop_.wait_until(executor_.now() + options_.commit_interval);
    if (stopping || failed_) co_return;
    if (running_.empty()) {
      const Mutex::Guard guard = co_await flushing_.lock();
      if (frozen_) work_.reset();
      // sync() has asked for a header. A failure is remembered by the journal itself.
      if (work_.is_set() && !stopped_ && fits({}))
        static_cast<void>(co_await commit_running_set(ondisk::kLogHeadFlushNormal));
    }
    Result<> flushed = co_await flush();
    if (flushed) co_await write_committed();
    // Until the tail passes handed-over blocks, one damaged revoke block would let fsck replay them.
    if (revoking_commits_ != 0 && !has_refused_blocks()) work_.set();
  }
}

Task<Result<>> Journal::shut_down(bool unmount, bool work_left) {
  Result<> flushed = co_await flush();
  stopped_ = true;
  stop_.set();
  work_.set();
  space_wanted_.set();
  may_begin_.notify_all();
  co_await background_.join();
  CO_TRY_VOID(flushed);
  CO_TRY_VOID(co_await flush());  // what began before stopped_ was set
  Mutex::Guard guard = co_await flushing_.lock();
  co_return co_await end_log(ondisk::kLogHeadFlushShutdown | (unmount ? ondisk::kLogHeadUnmount : 0) |
                             (work_left ? ondisk::kLogHeadFlushFreeze : 0));
}

Task<Result<>> Journal::freeze() {
  CO_TRY_VOID(co_await flush());
  Mutex::Guard guard = co_await flushing_.lock();
  if (failed_) co_return fail(EIO);
  if (frozen_) co_return Result<>{};
  CHECK_INVARIANT(running_.empty() && !running_.any_open());
  CO_TRY_VOID(co_await write_all_in_place());
  frozen_ = true;
  co_return co_await end_log(ondisk::kLogHeadFlushFreeze | ondisk::kLogHeadUnmount);
}

/// With nothing to commit: writes everything in place, then the header behind which the log goes on empty. The caller
/// holds flushing_.
Task<Result<>> Journal::end_log(std::uint32_t header_flags) {
  Result<> result = co_await write_all_in_place();
  if (result) result = co_await cache_.device().flush();
  if (result) {
    const LogHeaderExtras extras = options_.header_extras ? options_.header_extras() : LogHeaderExtras{};
    result = co_await log_.write_end(running_.number(), header_flags, extras);
    live_.tail_moved(log_.tail().set);
    // With a single header, one damaged sector would bring the old log back, over what other nodes have written since.
    if (result) result = co_await log_.write_end(running_.number(), header_flags, extras);
    revoking_commits_ = 0;
  }
  check_failure(result);
  co_return result;
}

void Journal::abandon() {
  failed_ = true;
  may_begin_.notify_all();
  space_wanted_.set();
  work_.set();
  stop_.set();
}

Task<void> Journal::stopped() {
  co_await background_.join();
  // A demote may be writing in place, from buffers that are freed when it is destroyed.
  const Mutex::Guard handing_over = co_await handing_over_.lock();
  Mutex::Guard guard = co_await flushing_.lock();
}

void Journal::check_failure(const Result<>& result) {
  if (result || failed_) return;
  abandon();
  logger_.error("jid={}: the journal cannot be written: {}", options_.id.value, result.error().describe());
  if (options_.on_failure) options_.on_failure(result.error());
}

}  // namespace corral
