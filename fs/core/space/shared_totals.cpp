#include "fs/core/space/shared_totals.h"

#include <algorithm>

namespace corral {

namespace {
/// A node that is alive answers much sooner; one that is dead has counted what its journal says.
constexpr Duration kAnswerTakes = std::chrono::seconds(1);
/// Longer than live nodes keep the statfs file's glock.
constexpr Duration kHandOverTakes = std::chrono::seconds(3);
constexpr Duration kHandOverBesideSilence = std::chrono::milliseconds(250);
/// An operation that writes waits no longer than this for nodes that ask.
constexpr Duration kNoticeTakes = std::chrono::milliseconds(10);
/// Ten questions a second, and ten more after a second without any.
constexpr Duration kBetweenQuestions = std::chrono::milliseconds(100);
constexpr Duration kSaved = std::chrono::seconds(1);
/// Dropping a cached inode takes milliseconds. One that stays this long is open.
constexpr Duration kDropTakes = std::chrono::seconds(2);
}  // namespace

SharedTotals::SharedTotals(Volume& volume, StatfsCounters& counters)
    : volume_(volume),
      counters_(counters),
      glock_(volume.glocks.get(kTotalsGlock.type, kTotalsGlock.number)),
      question_(volume.executor),
      reading_(volume.executor),
      taken_(volume.executor),
      taking_(std::make_unique<Scope>(volume.executor)) {}

void SharedTotals::counted() {
  if (!noticed() && taking_ != nullptr && taking_->running() == 0) taking_->spawn(take());
}

Task<void> SharedTotals::have_noticed() {
  const Time give_up = volume_.executor.now() + kNoticeTakes;
  counted();
  while (taking_ != nullptr && taking_->running() != 0 && !slow_)
    if (!co_await taken_.wait_until(give_up)) slow_ = true;
}

/// The node keeps the mode after its holder has gone, until others want to know.
Task<void> SharedTotals::take() {
  co_await volume_.executor.yield();  // the operation that counts is in the middle of a transaction
  {
    [[maybe_unused]] const auto holder = co_await glock_->acquire(GlockMode::deferred);
  }
  slow_ = false;
  taken_.notify_all();
}

/// df and umount(8) must not wait until a dead node is recovered, which may need an operator. They get the figures as
/// this node saw them last.
Task<Result<SpaceFigures>> SharedTotals::figures() {
  // The node that has not answered is likely to hold this glock too.
  const Duration longest = co_await gather() ? kHandOverTakes : kHandOverBesideSilence;
  CO_TRY_VOID(co_await reread(longest));
  co_return counters_.figures();
}

Task<Result<>> SharedTotals::reread(Duration longest) {
  if (co_await reading_.wait(counters_.glock(), GlockMode::shared, longest)) CO_TRY_VOID(co_await counters_.reread());
  co_return Result<>{};
}

Task<bool> SharedTotals::gather() {
  if (taking_ == nullptr || glock_->try_acquire(GlockMode::exclusive)) co_return true;
  if (!question_.is_queued()) {
    const Time now = volume_.executor.now();
    if (next_question_ > now) co_return true;
    next_question_ = std::max(next_question_, now - kSaved) + kBetweenQuestions;
  }
  co_return co_await question_.wait(*glock_, GlockMode::exclusive, kAnswerTakes);
}

void SharedTotals::expect_free(BlockNo inode) {
  const Time now = volume_.executor.now();
  while (!expected_.empty() && expected_.front().until < now)
    expected_.pop_front();
  expected_.push_back({inode, now + kDropTakes});
}

/// An entry stays until it is decided, so that concurrent callers wait for it too. Later entries are not waited for.
Task<void> SharedTotals::await_expected_frees(std::function<Task<Result<ondisk::BlockState>>(BlockNo)> state_of) {
  const Time last = volume_.executor.now() + kDropTakes;
  Duration pause = std::chrono::milliseconds(1);
  while (!expected_.empty() && expected_.front().until <= last && !CancellationToken::is_cancelled()) {
    const ExpectedFree first = expected_.front();
    if (volume_.executor.now() < first.until) {
      const Result<ondisk::BlockState> state = co_await state_of(first.inode);
      if (state && *state == ondisk::BlockState::unlinked) {
        // Each look takes the resource group's glock from the node that is freeing.
        co_await volume_.executor.sleep_for(pause);
        pause = std::min(2 * pause, kBetweenQuestions);
        continue;
      }
    }
    if (!expected_.empty() && expected_.front().inode == first.inode) expected_.pop_front();
    next_question_ = std::min(next_question_, volume_.executor.now());
  }
}

Task<Result<>> SharedTotals::giving_up() {
  // Nothing is left to be added on a volume that is frozen. A failure is the journal's, which has reported it, or lack
  // of space, which passes.
  if (const auto changing = volume_.try_change()) static_cast<void>(co_await counters_.sync());
  co_return Result<>{};
}

void SharedTotals::close() {
  taking_.reset();
  question_.close();
  reading_.close();
  taken_.notify_all();
}

}  // namespace corral
