#include "fs/fuse/running_requests.h"

#include <algorithm>

#include <fcntl.h>

namespace corral {

namespace {
constexpr Duration kBetweenLooks = std::chrono::milliseconds(100);
/// Each poll reads /proc, and a slow disk may have a thousand requests in flight.
constexpr Duration kBetweenUnaskedLooks = std::chrono::milliseconds(500);
/// Thousands of processes may be blocked, and polling them must not starve the work that they wait for. So after this
/// many polls, other work gets a multiple of the time that they took.
constexpr std::size_t kLooksAtOnce = 16;
constexpr int kOthersShare = 7;

/// Whether the caller can be killed without an INTERRUPT. Page cache I/O belongs to the host, whichever thread started
/// it: other processes may wait for the same READ, and the WRITE carries their stores. The kernel always sends an
/// INTERRUPT for a lock wait, which may last for days.
bool may_die_untold(const Message& request) {
  const std::byte* arguments = request.arguments().data();
  switch (request.header().opcode) {
    case FUSE_READ:
      return (reinterpret_cast<const fuse_read_in*>(arguments)->read_flags & FUSE_READ_LOCKOWNER) != 0;
    case FUSE_WRITE:
      return (reinterpret_cast<const fuse_write_in*>(arguments)->write_flags & FUSE_WRITE_CACHE) == 0;
    case FUSE_SETLKW:
      return false;
    default:
      return true;
  }
}

const char* describe(WaitKind kind) {
  switch (kind) {
    case WaitKind::locks:
      return "the cluster";
    case WaitKind::journal:
      return "the journal";
    case WaitKind::disk:
      break;
  }
  // This kind also stands for every wait that has named none.
  return "its call to finish";
}
}  // namespace

bool is_cancellable(const Message& request) {
  switch (request.header().opcode) {
    case FUSE_INIT:
    case FUSE_DESTROY:
    case FUSE_INTERRUPT:
    case FUSE_RELEASE:
    case FUSE_RELEASEDIR:
    case FUSE_FLUSH:
      return false;
    case FUSE_SETLK:
    case FUSE_SETLKW:
      if (reinterpret_cast<const fuse_lk_in*>(request.arguments().data())->lk.type == F_UNLCK) return false;
      break;
    default:
      break;
  }
  return request.header().pid != 0;  // with pid 0, no process waits
}

RunningRequests::Running::Running(RunningRequests& all, const Message& request)
    : all_(all),
      next_(all.first_),
      unique_(request.header().unique),
      thread_(request.header().pid),
      opcode_(request.header().opcode),
      since_(all.executor_.recent()),
      looked_at_(since_),
      may_die_untold_(may_die_untold(request)),
      is_cancellable_(corral::is_cancellable(request)),
      token_(all.executor_) {
  if (next_ != nullptr) next_->previous_ = this;
  all.first_ = this;
  all.by_unique_[unique_] = this;
  if (may_die_untold_ && is_cancellable_) all.begin_to_watch();
}

RunningRequests::Running::~Running() {
  if (const auto found = all_.by_unique_.find(unique_); found != all_.by_unique_.end() && found->second == this)
    all_.by_unique_.erase(found);
  if (all_.next_to_look_at_ == this) all_.next_to_look_at_ = next_;
  (previous_ != nullptr ? previous_->next_ : all_.first_) = next_;
  if (next_ != nullptr) next_->previous_ = previous_;
}

void RunningRequests::signalled(std::uint64_t unique) {
  const auto found = by_unique_.find(unique);
  if (found == by_unique_.end()) return;
  found->second->signalled_ = true;
  begin_to_watch();
}

/// Returns true if the request must be polled again. Most requests complete before the first poll.
bool RunningRequests::Running::look(Time now) {
  if (killed_ || !is_cancellable_ || (!signalled_ && !may_die_untold_)) return false;
  if (!signalled_ && now - looked_at_ < kBetweenUnaskedLooks) return true;
  looked_at_ = now;
  killed_ = all_.control_.fate(thread_) == KernelControl::Fate::killed;
  if (!killed_) return true;
  all_.on_killed_(thread_);
  token_.cancel();
  return false;
}

/// A cancelled request may have had its reply already (fail_if_killed()), and then its thread has exited.
bool RunningRequests::Running::keeps_dying_process() const {
  if (is_cancellable_) return killed_ && all_.control_.fate(thread_) == KernelControl::Fate::killed;
  return all_.control_.fate(thread_) != KernelControl::Fate::alive;
}

void RunningRequests::begin_to_watch() {
  look_again_ = true;
  if (!std::exchange(watching_, true)) watch_.spawn(watch());
}

Task<void> RunningRequests::watch() {
  for (;;) {
    look_again_ = false;
    Time now = executor_.now();
    next_to_look_at_ = first_;
    for (std::size_t looks = 1; next_to_look_at_ != nullptr; ++looks) {
      if (std::exchange(next_to_look_at_, next_to_look_at_->next_)->look(now)) look_again_ = true;
      if (looks % kLooksAtOnce != 0) continue;
      const Duration pause = std::min(kOthersShare * (executor_.now() - now), kBetweenUnaskedLooks);
      co_await executor_.yield();
      co_await executor_.sleep_for(pause);
      now = executor_.now();
    }
    if (!look_again_) break;
    co_await executor_.sleep_for(kBetweenLooks);
  }
  watching_ = false;
}

std::vector<RunningRequests::Waiting> RunningRequests::waiting(Duration longer_than) const {
  std::vector<Waiting> found;
  const Time now = executor_.now();
  for (const Running* one = first_; one != nullptr; one = one->next_) {
    if (now - one->since_ < longer_than) continue;
    const bool is_dying = one->keeps_dying_process();
    std::string what = one->token_.waits_for();
    if (is_dying && what.empty()) what = describe(one->token_.wait_kind());
    const bool change_waits = one->token_.changes() && one->token_.wait_kind() == WaitKind::locks;
    if (is_dying || change_waits || one->token_.waits())
      found.push_back({one->thread_, one->opcode_, now - one->since_, std::move(what), is_dying});
  }
  std::ranges::sort(found, std::ranges::greater(), &Waiting::since);
  return found;
}

}  // namespace corral
