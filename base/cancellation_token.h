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

#include <cstdint>
#include <string>
#include <utility>

#include "base/task.h"
#include "base/wait_clock.h"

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
  WaitClock& wait_clock() { return wait_clock_; }
  /// The application's thread that has made the request. It stays 0 for the kernel's and the server's own requests.
  void set_thread(std::uint32_t thread) { thread_ = thread; }
  static std::uint32_t current_thread() {
    return detail::current_token != nullptr ? detail::current_token->thread_ : 0;
  }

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
  WaitClock wait_clock_;
  std::uint32_t thread_ = 0;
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

/// Says what the current request waits for, while this object exists. The outermost scope decides.
class WaitScope {
 public:
  explicit WaitScope(WaitKind kind) {
    if (detail::current_token == nullptr || detail::current_token->wait_clock().kind != WaitKind::disk) return;
    clock_ = &detail::current_token->wait_clock();
    clock_->kind = kind;
  }
  ~WaitScope() {
    if (clock_ != nullptr) clock_->kind = WaitKind::disk;
  }
  WaitScope(const WaitScope&) = delete;
  WaitScope& operator=(const WaitScope&) = delete;

 private:
  WaitClock* clock_ = nullptr;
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
