/// Requests a glock for callers that can do without it, such as statfs(2), which rm(1) and find(1) call as well.
///
/// The request stays queued when its callers give up, and later callers join it. So a failed node that holds the glock
/// costs one wait, and not one for each call.
#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>

#include "base/async/cancellation_token.h"
#include "base/async/sync.h"
#include "fs/core/locks/glock.h"

namespace corral {

class BoundedRequest {
 public:
  explicit BoundedRequest(Executor& executor)
      : executor_(executor), ended_(executor), asking_(std::make_unique<Scope>(executor)) {}

  bool is_queued() const { return asking_ != nullptr && asking_->running() != 0; }

  /// Returns true if the request has ended since this call began, so that acquire() is unlikely to wait. All calls name
  /// the same glock and mode. `longest` counts from the start of the request.
  Task<bool> wait(Glock& glock, GlockMode mode, Duration longest) {
    if (glock.try_acquire(mode)) co_return true;
    if (asking_ == nullptr) co_return false;
    const std::uint64_t ends = ends_;
    if (!is_queued()) {
      began_ = executor_.now();
      asking_->spawn(ask(GlockRef(&glock), mode));
    }
    const Time due = began_ + longest;
    const WaitScope waiting(WaitKind::locks);
    while (ends_ == ends && executor_.now() < due && !CancellationToken::is_cancelled())
      static_cast<void>(co_await ended_.wait_until(std::min(due, executor_.now() + kBetweenLooks)));
    co_return ends_ != ends;
  }

  /// Withdraws the request, and makes no further one.
  void close() { asking_.reset(); }

 private:
  static constexpr Duration kBetweenLooks = std::chrono::milliseconds(100);

  Task<void> ask(GlockRef glock, GlockMode mode) {
    static_cast<void>(co_await glock->acquire(mode));
    ++ends_;
    ended_.notify_all();
  }

  Executor& executor_;
  Time began_{};
  std::uint64_t ends_ = 0;
  Signal ended_;
  std::unique_ptr<Scope> asking_;
};

}  // namespace corral
