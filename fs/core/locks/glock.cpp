#include "fs/core/locks/glock.h"

#include <algorithm>
#include <utility>

#include "fs/core/locks/mode_change.h"

namespace corral {

namespace {
/// The strongest mode that `wanted` on another node leaves to one that has `has`.
GlockMode mode_beside(GlockMode has, GlockMode wanted) {
  if (compatible(has, wanted)) return has;
  return wanted == GlockMode::shared && has == GlockMode::exclusive ? GlockMode::shared : GlockMode::unlocked;
}

/// The table of transitions. Only Glock::advance() and a try-lock leave `stable`, so at most one change is in flight.
constexpr bool is_transition(GlockState from, GlockState to) {
  using enum GlockState;
  switch (from) {
    case stable:
      return to == pending || to == trying;
    case pending:
      return to == stable || to == invalidating || to == demoting || to == promoting;
    case invalidating:
      return to == pending || to == serving;
    case serving:
      return to == pending || to == invalidating;
    case demoting:
    case promoting:
      return to == pending;
    case trying:
      break;
  }
  return to == stable;
}
}  // namespace

void intrusive_ptr_add_ref(Glock* glock) {
  if (glock->references_++ != 0 || !glock->is_linked()) return;
  GlockTable::Idle& idle = glock->table_.idle_like(*glock);
  idle.erase(idle.iterator_to(*glock));
  glock->unneeded_ = false;
}

void intrusive_ptr_release(Glock* glock) {
  --glock->references_;
  glock->free_if_unused();
}

GlockHolder::GlockHolder(GlockHolder&& other) noexcept
    : glock_(std::move(other.glock_)), mode_(other.mode_), keeps_data_version_(other.keeps_data_version_) {}

GlockHolder& GlockHolder::operator=(GlockHolder&& other) noexcept {
  if (this != &other) {
    release();
    glock_ = std::move(other.glock_);
    mode_ = other.mode_;
    keeps_data_version_ = other.keeps_data_version_;
  }
  return *this;
}

void GlockHolder::keep_data_version() {
  if (mode_ != GlockMode::shared && !std::exchange(keeps_data_version_, true)) glock_->use_.keep_data();
}

void GlockHolder::convert(GlockMode mode) {
  glock_->use_.leave(std::exchange(mode_, mode), glock_->now());
  CHECK_INVARIANT(!glock_->held_by_anyone() && glock_->is_covered(mode));
  glock_->use_.enter(mode);
  glock_->advance();
}

void GlockHolder::release() {
  if (GlockRef glock = std::move(glock_)) glock->leave(mode_);
}

Glock::Glock(GlockTable& table, GlockName name, GlockMode node_mode)
    : table_(table),
      name_(name),
      blocks_(*this),
      use_(operations_of(name)),
      node_mode_(node_mode),
      change_ended_(table.executor_) {}

std::string Glock::describe() const {
  if (const char* noun = operations_of(name_).noun) return fmt::format("{} {}", noun, name_.number);
  return fmt::format("glock {}/{}", static_cast<int>(name_.type), name_.number);
}

Time Glock::now() const {
  return table_.executor_.recent();
}

void Glock::check_state() const {
  CHECK_INVARIANT(use_.is_covered_by(node_mode_));
  switch (state_) {
    case GlockState::stable:
    case GlockState::pending:
      break;
    case GlockState::invalidating:
    case GlockState::serving:
      CHECK_INVARIANT(!covers(target_, node_mode_) && operations_of(name_).known_to_kernel);
      break;
    case GlockState::demoting:
      CHECK_INVARIANT(!covers(target_, node_mode_) && !use_.is_held_beyond(target_));
      break;
    case GlockState::promoting:
    case GlockState::trying:
      CHECK_INVARIANT(!is_covered(target_) && !use_.is_held());
  }
}

void Glock::set_state(GlockState next, GlockMode target) {
  CHECK_INVARIANT(is_transition(state_, next));
  check_state();
  state_ = next;
  target_ = target;
  check_state();
}

bool Glock::try_grant(GlockMode mode) {
  if ((!queue_.empty() && state_ != GlockState::serving) || !may_grant(mode) || !use_.is_compatible_with(mode))
    return false;
  use_.enter(mode);
  return true;
}

void Glock::leave(GlockMode mode) {
  use_.leave(mode, now());
  idleness_ = Idleness::used;
  advance();
}

void Glock::grant(Request& request) {
  use_.enter(request.mode);
  request.granted = true;
  table_.executor_.make_ready(request);
}

void Glock::grant_in_order() {
  for (Waiter* next = queue_.first(); next != nullptr;) {
    auto& request = static_cast<Request&>(*next);
    next = WaitList::after(request);
    if (may_grant(request.mode) && use_.is_compatible_with(request.mode))
      grant(request);
    else if (state_ != GlockState::serving)
      return;
  }
}

void Glock::run_queue() {
  grant_in_order();
  while (table_.waits_no_more_ && needs_promote()) {
    table_.executor_.make_ready(*queue_.first());
    grant_in_order();
  }
}

bool Glock::must_not_wait_for(GlockMode mode) const {
  return table_.waits_no_more_ && !is_covered(mode);
}

void Glock::serve_while_invalidating(bool serve) {
  if (serve && state_ == GlockState::invalidating) set_state(GlockState::serving);
  if (!serve && state_ == GlockState::serving) set_state(GlockState::invalidating);
  if (state_ == GlockState::serving) grant_in_order();
}

void Glock::fail_waiters() {
  while (Waiter* request = queue_.first())
    table_.executor_.make_ready(*request);
  change_ended_.notify_all();
}

bool Glock::Request::await_ready() {
  glock.use_.note_request(mode);
  granted = glock.try_grant(mode);
  ++(granted ? glock.table_.counters_.hits : glock.table_.counters_.waits);
  return granted;
}

void Glock::Request::await_suspend(std::coroutine_handle<> waiting) {
  handle = waiting;
  if (!glock.may_grant(mode)) waits_for_others_since = glock.now();
  glock.queue_.push_back(*this);
  const auto describe = [](const void* awaited) {
    const auto& wanted = *static_cast<const Glock*>(awaited);
    return wanted.name_ == kFreezeGlock ? "the end of a freeze" : wanted.describe();
  };
  interruptible.begin(*this, {&glock, describe});
  glock.advance();
}

bool Glock::Request::await_resume() {
  interruptible.end();
  const bool was_granted = std::exchange(granted, false);
  if (const std::uint32_t thread = CancellationToken::current_thread(); was_granted && thread != 0) {
    glock.last_thread_ = thread;
    if (waits_for_others_since && glock.table_.observer != nullptr)
      glock.table_.observer->waited(glock.name_, glock.now() - *waits_for_others_since, thread);
  }
  if (!was_granted && !glock.table_.refusing_) {
    // Cancelled. The requests behind may have waited for this one only.
    glock.cancel_unwanted_promote();
    glock.advance();
  }
  return was_granted;
}

Glock::Request::~Request() {
  if (granted) {
    glock.leave(mode);  // destroyed between the grant and its use
  } else if (linked()) {
    unlink();
    glock.cancel_unwanted_promote();
  }
}

/// A request has left the queue without a grant: the promote in flight may have been for that request only.
void Glock::cancel_unwanted_promote() {
  if (state_ != GlockState::promoting || table_.refusing_ || table_.changes_ == nullptr) return;
  const bool still_wanted = contended() && first_waiter().mode == target_;
  if (!still_wanted) table_.lock_space_.cancel(name_);
}

Task<Result<GlockHolder>> Glock::acquire(GlockMode mode) {
  GlockRef self(this);
  if (table_.refusing_) co_return fail(EIO);
  if (CancellationToken::is_cancelled()) co_return fail(EINTR);
  const WaitScope waiting(WaitKind::locks);
  const bool granted = co_await Request(*this, mode);
  if (!granted) co_return fail(table_.refusing_ ? EIO : EINTR);
  GlockHolder holder(std::move(self), mode);
  if (!table_.lock_space_.was_certain() && !co_await table_.lock_space_.wait_until_certain())
    co_return fail(CancellationToken::is_cancelled() ? EINTR : EIO);
  if (table_.refusing_) co_return fail(EIO);
  co_return holder;
}

std::optional<GlockHolder> Glock::try_acquire(GlockMode mode) {
  if (table_.refusing_ || !table_.lock_space_.was_certain() || !try_grant(mode)) return std::nullopt;
  return GlockHolder(GlockRef(this), mode);
}

std::optional<GlockHolder> Glock::try_join(GlockMode mode) {
  if (!held_by_anyone()) return try_acquire(mode);
  if (table_.refusing_ || !table_.lock_space_.was_certain() || is_converting()) return std::nullopt;
  if (!is_covered(mode) || !use_.is_compatible_with(mode)) return std::nullopt;
  use_.enter(mode);
  return GlockHolder(GlockRef(this), mode);
}

void Glock::set_value(const LockValue& value) {
  CHECK_INVARIANT(use_.is_held_exclusively());
  value_ = value;
}

Task<Result<std::optional<GlockHolder>>> Glock::attempt(GlockMode mode, LockHow how) {
  const WaitScope waiting(WaitKind::locks);
  GlockRef self(this);
  // An insufficient mode is demoted first. After a failed try-lock this node then does not block the node that got the
  // callback and tries next.
  while (!table_.refusing_ && queue_.empty() && !held_by_anyone()) {
    if (must_not_wait_for(mode)) co_return std::nullopt;
    const bool raised_for_sure = mode == GlockMode::exclusive && table_.lock_space_.unshared(name_);
    const bool can_ask = node_mode_ == GlockMode::unlocked || is_covered(mode) || raised_for_sure;
    if (!can_ask && state_ == GlockState::stable) request_demote(GlockMode::exclusive);
    if (state_ == GlockState::stable) break;
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    co_await change_ended_.wait_interruptibly();
  }
  if (table_.refusing_) co_return fail(EIO);
  if (try_grant(mode)) co_return GlockHolder(std::move(self), mode);
  const bool others_first =
      !queue_.empty() || is_converting() || demote_ || !use_.is_compatible_with(mode) || must_not_wait_for(mode);
  const bool by_way_of_unlocked = node_mode_ != GlockMode::unlocked && mode != GlockMode::exclusive;
  if (others_first || by_way_of_unlocked) co_return std::nullopt;
  // In its own coroutine: the reply may wait for the recovery of a dead node, and the caller may be killed meanwhile.
  const auto attempted = std::make_shared<ModeChange::Attempt>();
  table_.changes_->spawn(ModeChange::attempt(self, attempted, mode, how));
  while (!attempted->outcome) {
    if (table_.refusing_) co_return fail(EIO);
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    if (table_.waits_no_more_) co_return std::nullopt;
    co_await change_ended_.wait_interruptibly();
  }
  if (table_.refusing_ || attempted->outcome == LockOutcome::withdrawn) co_return fail(EIO);
  if (!attempted->holder.held()) co_return std::nullopt;
  co_return std::move(attempted->holder);
}

void Glock::free_if_unused() {
  if (!is_idle()) return;
  if (node_mode_ == table_.standing_mode_)
    table_.glocks_.erase(name_);
  else
    table_.note_idle(*this);
}

void Glock::request_demote(GlockMode wanted) {
  // During a conversion the callback may be about the mode that is being granted.
  const GlockMode has = is_converting() ? GlockMode::exclusive : node_mode_;
  if (!is_converting() && compatible(has, wanted)) return;
  const GlockMode to = mode_beside(has, wanted);
  if (!demote_) demote_ = DemoteRequest{.to = to};
  if (covers(demote_->to, to)) demote_->to = to;
  advance();
}

bool Glock::is_change_due() const {
  if (is_converting() || table_.refusing_) return false;
  if (demote_) return !table_.settled_ && use_.next_demotion(node_mode_, demote_->to).has_value();
  return needs_promote() && use_.is_compatible_with(first_waiter().mode);
}

bool Glock::needs_promote() const {
  return contended() && !is_covered(first_waiter().mode);
}

void Glock::advance() {
  run_queue();
  if (state_ != GlockState::stable && !is_converting() && needs_promote()) change_ended_.notify_all();
  if (state_ != GlockState::stable || table_.changes_ == nullptr || !is_change_due()) return;
  set_state(GlockState::pending);
  table_.changes_->spawn(ModeChange::run(GlockRef(this)));
}

Time Glock::hold_time_end() const {
  return std::max(demote_retry_at_, use_.hold_time_end(now(), table_.hand_over_, contended()));
}

}  // namespace corral
