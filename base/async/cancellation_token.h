/// A CancellationToken belongs to one FUSE request. The FUSE server cancels the token when the process that made the
/// request is killed.
///
/// A request can be cancelled until its first change, which is usually a transaction. Its interruptible waits
/// (InterruptibleWait) then return EINTR, the callers unwind as for any other early error, and no change can begin.
/// After its first change the request runs to completion, because there is no rollback.
///
/// The token follows the coroutine through every co_await, but is not inherited by tasks spawned on a Scope. It is not
/// thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <utility>

#include "base/async/task.h"
#include "base/async/wait_clock.h"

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
    if (changes_) return;
    if (on_cancel_ != nullptr) (*std::exchange(on_cancel_, nullptr))();
    if (waiting_ != nullptr) executor_.make_ready(*waiting_);
  }
  /// What the request is blocked on, during an interruptible wait.
  std::string waits_for() const { return awaited_.describe != nullptr ? awaited_.describe(awaited_.object) : ""; }
  bool waits() const { return waiting_ != nullptr; }
  /// The request has changed something, and must run to completion.
  bool changes() const { return changes_; }
  WaitClock& wait_clock() { return wait_clock_; }
  WaitKind wait_kind() const { return wait_clock_.kind; }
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
  /// Call this before a change. If it returns false, the request is cancelled and must fail with EINTR.
  [[nodiscard]] static bool may_begin_change() {
    if (is_cancelled()) return false;
    begin_to_change();
    return true;
  }
  /// The same for a change that has happened already, whether the request was cancelled or not.
  static void begin_to_change() {
    if (detail::current_token != nullptr) detail::current_token->changes_ = true;
  }

 private:
  friend class InterruptibleWait;
  friend class InvisibleChange;
  friend class OnCancel;
  friend class OptionalStep;
  Executor& executor_;
  const std::function<void()>* on_cancel_ = nullptr;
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

/// The changes made while this object exists leave the request cancellable. The caller's reply says nothing of them,
/// as with an access time or an inode without a name.
class InvisibleChange {
 public:
  InvisibleChange() = default;
  ~InvisibleChange() {
    if (token_ == nullptr || had_changed_) return;
    token_->changes_ = false;
    if (token_->cancelled_) token_->cancel();
  }
  InvisibleChange(const InvisibleChange&) = delete;
  InvisibleChange& operator=(const InvisibleChange&) = delete;

 private:
  CancellationToken* token_ = detail::current_token;
  bool had_changed_ = token_ != nullptr && token_->changes_;
};

/// A step that the request can do without, because its reply can report the earlier steps alone. The step can be
/// cancelled until its own first change.
class OptionalStep {
 public:
  OptionalStep() = default;
  ~OptionalStep() {
    if (had_changed_) token_->changes_ = true;
  }
  OptionalStep(const OptionalStep&) = delete;
  OptionalStep& operator=(const OptionalStep&) = delete;

 private:
  CancellationToken* token_ = detail::current_token;
  bool had_changed_ = token_ != nullptr && std::exchange(token_->changes_, false);
};

/// Calls `action` once if the current request is cancelled while this object exists, or has been already.
class OnCancel {
 public:
  explicit OnCancel(std::function<void()> action) : action_(std::move(action)) {
    if (token_ == nullptr) return;
    CHECK_INVARIANT(token_->on_cancel_ == nullptr);
    token_->on_cancel_ = &action_;
    if (token_->cancelled_) token_->cancel();
  }
  ~OnCancel() {
    if (token_ != nullptr) token_->on_cancel_ = nullptr;
  }
  OnCancel(const OnCancel&) = delete;
  OnCancel& operator=(const OnCancel&) = delete;

 private:
  CancellationToken* token_ = detail::current_token;
  std::function<void()> action_;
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
