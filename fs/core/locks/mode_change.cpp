#include "fs/core/locks/mode_change.h"

#include <algorithm>
#include <functional>

#include "base/disk/thin_pool.h"

namespace corral {

Task<void> ModeChange::run(GlockRef glock) {
  ModeChange change(*glock);
  co_await change.table_.executor_.yield();  // the caller of Glock::advance() must not be re-entered
  while (glock->is_change_due()) {
    co_await change.change_once();
    glock->run_queue();
    // Wake the caller of a try-lock now. The next change may wait for other nodes, which may in turn be waiting for a
    // glock that this caller holds.
    glock->change_ended_.notify_all();
  }
  glock->set_state(GlockState::stable);
  glock->change_ended_.notify_all();
}

Task<void> ModeChange::attempt(GlockRef glock, std::shared_ptr<Attempt> attempt, GlockMode mode, LockHow how) {
  ModeChange change(*glock);
  glock->set_state(GlockState::trying, mode);
  const LockAnswer reply = co_await change.request_lock(mode, how);
  glock->set_state(GlockState::stable);
  if (reply.outcome == LockOutcome::granted && !change.table_.refusing_) {
    change.note_granted(mode, reply.value);
    const bool still_wanted = attempt.use_count() > 1;
    if (still_wanted) {
      glock->use_.enter(mode);
      attempt->holder = GlockHolder(glock, mode);
    }
  } else if (reply.outcome == LockOutcome::withdrawn && !change.table_.refusing_) {
    change.lock_space_lost();
  }
  attempt->outcome = reply.outcome;
  glock->change_ended_.notify_all();
  glock->advance();
}

Task<void> ModeChange::change_once() {
  if (glock_.now() < glock_.demote_retry_at_) {
    co_await glock_.change_ended_.wait_until(glock_.demote_retry_at_);
    co_return;
  }
  if (!glock_.demote_) co_return co_await promote(glock_.first_waiter().mode);
  // The minimum hold time benefits requests that the current mode can serve. There are none behind a request that needs
  // a promote.
  if (!glock_.needs_promote() && !glock_.overdue()) {
    // Check again before the hold time ends: a holder that has been idle since then counts as done.
    co_await glock_.change_ended_.wait_until(std::min(glock_.hold_time_end(), glock_.now() + GlockUse::kBetweenReads));
    co_return;
  }
  // The wait may have changed what is held.
  if (const std::optional<GlockMode> to = glock_.use_.next_demotion(glock_.node_mode_, glock_.demote_->to))
    co_await invalidate_and_demote(*to);
}

/// Invalidates the upper layer's caches, and then demotes. If requests were admitted meanwhile, their replies may be
/// cached again, so the demote is skipped and the caller retries.
Task<void> ModeChange::invalidate_and_demote(GlockMode to) {
  if (table_.on_invalidate && operations_.known_to_kernel && !covers(to, glock_.node_mode_)) {
    const std::uint32_t entries_before = glock_.use_.entries();
    ++table_.invalidations_;
    glock_.set_state(GlockState::invalidating, to);
    co_await table_.on_invalidate(glock_, to);
    glock_.set_state(GlockState::pending);
    if (glock_.use_.entries() != entries_before || glock_.held_by_anyone()) co_return;
  }
  co_await demote(to);
}

/// Requests a stronger mode than the node holds.
Task<LockAnswer> ModeChange::request_lock(GlockMode mode, LockHow how) {
  // No blocks should be cached here. They would date from when other nodes held the lock.
  if (glock_.node_mode_ == GlockMode::unlocked && !glock_.blocks_.empty())
    co_await table_.cache_->release(glock_.blocks_);
  co_return co_await table_.lock_space_.change(glock_.name_, glock_.node_mode_, mode, how, {});
}

Task<void> ModeChange::promote(GlockMode wanted) {
  const GlockMode mode = glock_.use_.node_mode_for(wanted);
  // A held lock can only be converted up to exclusive.
  if (glock_.node_mode_ != GlockMode::unlocked && mode != GlockMode::exclusive) {
    co_return co_await invalidate_and_demote(GlockMode::unlocked);
  }
  ++table_.counters_.promotes;
  // Otherwise a lookup followed by a create would wait for the other nodes twice.
  const bool more_expected =
      glock_.use_.expects_exclusive() && mode == GlockMode::shared && operations_.expects_changes;
  const GlockMode asked = more_expected ? GlockMode::exclusive : mode;
  glock_.set_state(GlockState::promoting, wanted);
  // A reader would have left this node the glock in shared mode.
  const bool follows_writer = glock_.node_mode_ == GlockMode::unlocked && asked == GlockMode::exclusive;
  const Time asked_at = glock_.now();
  const LockAnswer reply = co_await request_lock(asked, LockHow::wait);
  glock_.set_state(GlockState::pending);
  switch (reply.outcome) {
    case LockOutcome::granted:
      note_granted(asked, reply.value);
      if (follows_writer)
        glock_.use_.waited_for_writers(glock_.now() - asked_at, table_.lock_space_.nodes(), table_.hand_over_);
      if (more_expected) glock_.use_.expect_change();
      co_return;
    case LockOutcome::denied:
      co_return co_await invalidate_and_demote(GlockMode::unlocked);
    case LockOutcome::withdrawn:
      lock_space_lost();
  }
}

void ModeChange::note_granted(GlockMode mode, const LockValue& value) {
  glock_.node_mode_ = mode;
  glock_.value_ = value;
  glock_.invalidate_peer_handles();
  glock_.use_.granted(glock_.now());
}

/// Demotes, whether or not another node has asked for it.
Task<void> ModeChange::demote(GlockMode to) {
  if (covers(to, glock_.node_mode_)) co_return note_demoted(glock_.node_mode_);
  glock_.set_state(GlockState::demoting, to);
  const Time begun = glock_.now();
  const bool may_have_changed =
      operations_.changed_together ? to == GlockMode::unlocked : glock_.node_mode_ == GlockMode::exclusive;
  const bool must_write = may_have_changed && operations_.write != nullptr;
  if (must_write) {
    Result<> written = co_await std::invoke(operations_.write, table_.keeper_, glock_);
    // After a failed freeze the node stays among those that make changes, so the others need not wait for its writes.
    if (is_pool_full(written) && operations_.changed_together && glock_.node_mode_ == GlockMode::exclusive) {
      glock_.set_state(GlockState::pending);
      co_return co_await demote(kChangeMode);
    }
    if (is_pool_full(written) && !table_.refusing_) {
      // The node keeps the glock and serves its own requests, which may delete the file.
      glock_.demote_retry_at_ = glock_.now() + kPoolRetryInterval;
      co_return glock_.set_state(GlockState::pending);
    }
    if (!written && !table_.refusing_) table_.keeper_->glock_failed(written.error().within(glock_.describe()));
  }
  if (to == GlockMode::unlocked && !table_.refusing_) {
    if (operations_.invalidate != nullptr) co_await std::invoke(operations_.invalidate, table_.keeper_, glock_.name_);
    co_await table_.cache_->release(glock_.blocks_);
  }
  // Write-back has failed: keep the lock, so that other nodes do not see a partial state.
  if (table_.refusing_) co_return glock_.set_state(GlockState::pending);
  ++table_.counters_.demotes;
  if (glock_.demote_ && glock_.demote_->is_remote && table_.observer != nullptr)
    table_.observer->handed_over(glock_.name_, glock_.node_mode_, glock_.recent_thread());
  glock_.invalidate_peer_handles();
  const LockAnswer reply =
      co_await table_.lock_space_.change(glock_.name_, glock_.node_mode_, to, LockHow::wait, glock_.value_);
  glock_.set_state(GlockState::pending);
  if (reply.outcome == LockOutcome::withdrawn) {
    lock_space_lost();
    co_return;
  }
  if (must_write && !operations_.changed_together) table_.hand_over_.add(glock_.now() - begun);
  note_demoted(to);
}

void ModeChange::note_demoted(GlockMode mode) {
  glock_.node_mode_ = mode;
  glock_.invalidate_peer_handles();
  if (mode == GlockMode::unlocked)
    glock_.use_.unlocked(glock_.contended() && glock_.first_waiter().mode == GlockMode::exclusive);
  if (glock_.demote_ && covers(glock_.demote_->to, mode)) glock_.demote_.reset();
}

void ModeChange::lock_space_lost() {
  table_.keeper_->glock_failed(Error(EIO, glock_.describe() + ": the lock space is lost", ErrorKind::device));
}

}  // namespace corral
