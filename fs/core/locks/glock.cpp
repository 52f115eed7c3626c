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
}  // namespace

void intrusive_ptr_add_ref(Glock* glock) {
  if (glock->references_++ != 0 || !glock->is_linked()) return;
  GlockTable::Idle& idle = glock->table_.idle_like(*glock);
  idle.erase(idle.iterator_to(*glock));
  glock->unneeded_ = false;
}

void intrusive_ptr_release(Glock* glock) {
  --glock->references_;
  glock->forget_if_unused();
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

bool Glock::admit_now(GlockMode mode) {
  if ((!queue_.empty() && !serving_) || !admits(mode) || !use_.is_compatible_with(mode)) return false;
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
    if (admits(request.mode) && use_.is_compatible_with(request.mode))
      grant(request);
    else if (!serving_)
      return;
  }
}

void Glock::serve_queue() {
  grant_in_order();
  while (table_.waits_no_more_ && stuck()) {
    table_.executor_.make_ready(*queue_.first());
    grant_in_order();
  }
}

bool Glock::out_of_reach(GlockMode mode) const {
  return table_.waits_no_more_ && !covers(node_mode_, mode);
}

void Glock::serve_while_invalidating(bool serve) {
  if (!invalidating_) return;
  serving_ = serve;
  if (serve) grant_in_order();
}

void Glock::refuse_all() {
  while (Waiter* request = queue_.first())
    table_.executor_.make_ready(*request);
  change_ended_.notify_all();
}

bool Glock::Request::await_ready() {
  glock.exclusive_wanted_ |= glock.use_.node_mode_for(mode) == GlockMode::exclusive;
  granted = glock.admit_now(mode);
  ++(granted ? glock.table_.counters_.hits : glock.table_.counters_.waits);
  return granted;
}

void Glock::Request::await_suspend(std::coroutine_handle<> waiting) {
  handle = waiting;
  if (!glock.admits(mode)) waits_for_others_since = glock.now();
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
    // Called off. Those behind may have waited for this one only.
    glock.request_gone();
    glock.advance();
  }
  return was_granted;
}

Glock::Request::~Request() {
  if (granted) {
    glock.leave(mode);  // destroyed between the grant and its use
  } else if (linked()) {
    unlink();
    glock.request_gone();
  }
}

/// A request has left the queue without a grant: what the lock space was asked for in its name may be wanted no more.
void Glock::request_gone() {
  if (!asked_for_ || table_.refusing_ || table_.changes_ == nullptr) return;
  const bool still_wanted = contended() && first_waiting().mode == *asked_for_;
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
  if (table_.refusing_ || !table_.lock_space_.was_certain() || !admit_now(mode)) return std::nullopt;
  return GlockHolder(GlockRef(this), mode);
}

std::optional<GlockHolder> Glock::try_join(GlockMode mode) {
  if (!held_by_anyone()) return try_acquire(mode);
  if (table_.refusing_ || !table_.lock_space_.was_certain() || changing_) return std::nullopt;
  if (!covers(node_mode_, mode) || !use_.is_compatible_with(mode)) return std::nullopt;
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
  // A mode that is not enough is given up first, so that after a failed attempt nothing of this node is in the way of
  // the node that was told about it and tries next.
  while (!table_.refusing_ && queue_.empty() && !held_by_anyone()) {
    if (out_of_reach(mode)) co_return std::nullopt;
    const bool raised_for_sure = mode == GlockMode::exclusive && table_.lock_space_.unshared(name_);
    const bool can_ask = node_mode_ == GlockMode::unlocked || covers(node_mode_, mode) || raised_for_sure;
    if (!can_ask && !changing_ && !running_) other_wants(GlockMode::exclusive);
    if (!changing_ && !running_) break;
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    co_await change_ended_.wait_interruptibly();
  }
  if (table_.refusing_) co_return fail(EIO);
  if (admit_now(mode)) co_return GlockHolder(std::move(self), mode);
  const bool others_first =
      !queue_.empty() || changing_ || demote_to_ || !use_.is_compatible_with(mode) || out_of_reach(mode);
  const bool by_way_of_unlocked = node_mode_ != GlockMode::unlocked && mode != GlockMode::exclusive;
  if (others_first || by_way_of_unlocked) co_return std::nullopt;
  // Aside, because the answer may take as long as the recovery of a dead node, and the process that asks may be killed
  // meanwhile.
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

void Glock::forget_if_unused() {
  if (!is_idle()) return;
  if (node_mode_ == table_.standing_mode_)
    table_.glocks_.erase(name_);
  else
    table_.note_idle(*this);
}

void Glock::other_wants(GlockMode wanted) {
  // While a change is under way the call may be about what it brings.
  if (!changing_ && compatible(node_mode_, wanted)) return;
  const GlockMode to = changing_ ? mode_beside(GlockMode::exclusive, wanted) : mode_beside(node_mode_, wanted);
  if (!demote_to_ || covers(*demote_to_, to)) demote_to_ = to;
  advance();
}

bool Glock::must_change() const {
  if (changing_ || table_.refusing_) return false;
  if (demote_to_) return !table_.settled_ && use_.next_demotion(node_mode_, *demote_to_).has_value();
  return stuck() && use_.is_compatible_with(first_waiting().mode);
}

bool Glock::stuck() const {
  return contended() && !covers(node_mode_, first_waiting().mode);
}

void Glock::advance() {
  serve_queue();
  if (running_ && !changing_ && stuck()) change_ended_.notify_all();
  if (running_ || table_.changes_ == nullptr || !must_change()) return;
  running_ = true;
  table_.changes_->spawn(ModeChange::run(GlockRef(this)));
}

Time Glock::kept_until() const {
  return std::max(demote_retry_at_, use_.kept_until(now(), table_.hand_over_, contended()));
}

}  // namespace corral
