/// A CancellationToken belongs to one FUSE request. The FUSE server cancels the token when the process that made the
/// request is killed.
///
/// A request can be cancelled until it starts its first transaction. Its interruptible waits (InterruptibleWait) then
/// return EINTR, and the callers unwind as for any other early error. After that point the request runs to completion,
/// because there is no rollback.
///
/// The token follows the coroutine through every co_await, but is not inherited by tasks spawned on a Scope. It is not
/// thread-safe.
#pragma once

#include <string>
#include <utility>

#include "base/task.h"

namespace corral {

/// The object of a wait, which can describe itself for status output.
struct Awaited {
  const void* object = nullptr;
  std::string (*describe)(const void* object) = nullptr;
};

class CancellationToken {
 public:
  explicit CancellationToken(Executor& executor) : executor_(executor) {}
  CancellationToken(const CancellationToken&) = delete;
  CancellationToken& operator=(const CancellationToken&) = delete;
  ~CancellationToken() { CHECK_INVARIANT(waiting_ == nullptr); }

  /// Cancels the request: its caller no longer needs the result.
  void cancel() {
    cancelled_ = true;
    if (waiting_ != nullptr && !changes_) executor_.make_ready(*waiting_);
  }
  /// What the request is blocked on, during an interruptible wait.
  std::string waits_for() const { return awaited_.describe != nullptr ? awaited_.describe(awaited_.object) : ""; }
  bool waits() const { return waiting_ != nullptr; }
  /// The request has changed something, and must run to completion.
  bool changes() const { return changes_; }

  /// Whether the current coroutine should fail with EINTR instead of blocking.
  static bool is_cancelled() {
    return detail::current_token != nullptr && detail::current_token->cancelled_ && !detail::current_token->changes_;
  }
  /// Whether the caller has gone away. Long operations that can stop between two transactions check this.
  static bool is_abandoned() { return detail::current_token != nullptr && detail::current_token->cancelled_; }
  /// Marks the current request as no longer cancellable.
  static void begin_to_change() {
    if (detail::current_token != nullptr) detail::current_token->changes_ = true;
  }

 private:
  friend class InterruptibleWait;
  Executor& executor_;
  Waiter* waiting_ = nullptr;
  Awaited awaited_;
  bool cancelled_ = false;
  bool changes_ = false;
};

/// Binds the current coroutine to this token for the lifetime of the object, including across suspensions.
class CancellationScope {
 public:
  explicit CancellationScope(CancellationToken& token) { detail::current_token = &token; }
  ~CancellationScope() { detail::current_token = nullptr; }
  CancellationScope(const CancellationScope&) = delete;
  CancellationScope& operator=(const CancellationScope&) = delete;
};

/// Wakes an awaiter when its request is cancelled. The awaiter must tolerate spurious wake-ups.
class InterruptibleWait {
 public:
  InterruptibleWait() = default;
  InterruptibleWait(const InterruptibleWait&) = delete;
  InterruptibleWait& operator=(const InterruptibleWait&) = delete;
  ~InterruptibleWait() { end(); }
  void begin(Waiter& waiter, Awaited awaited = {}) {
    token_ = detail::current_token;
    if (token_ == nullptr) return;
    token_->waiting_ = &waiter;
    token_->awaited_ = awaited;
  }
  void end() {
    if (token_ == nullptr) return;
    token_->waiting_ = nullptr;
    std::exchange(token_, nullptr)->awaited_ = {};
  }

 private:
  CancellationToken* token_ = nullptr;
};

}  // namespace corral
