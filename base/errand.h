/// What a coroutine and all that it awaits work on for a process, which may have no use for it any more: a request of
/// the kernel's whose process was killed.
///
/// An errand can be called off for as long as nothing was done for it. Then its waits for what others have
/// (InterruptibleWait) end, the coroutines there return EINTR, and those above them give back what they hold, as with
/// any error that comes before a change. From the first transaction on it runs to its end: there is no undo.
///
/// It goes along with the coroutine through every wait, and not to what a Scope is given to run. One thread.
#pragma once

#include <string>
#include <utility>

#include "base/task.h"

namespace corral {

/// Something that is waited for, which can say in words for people what it is.
struct Awaited {
  const void* object = nullptr;
  std::string (*describe)(const void* object) = nullptr;
};

class Errand {
 public:
  explicit Errand(Executor& executor) : executor_(executor) {}
  Errand(const Errand&) = delete;
  Errand& operator=(const Errand&) = delete;
  ~Errand() { CHECK_INVARIANT(waiting_ == nullptr); }

  /// The process has no use for it any more.
  void call_off() {
    called_off_ = true;
    if (waiting_ != nullptr && !changes_) executor_.make_ready(*waiting_);
  }
  /// While it waits for what others have: for what.
  std::string waits_for() const { return awaited_.describe != nullptr ? awaited_.describe(awaited_.object) : ""; }
  bool waits() const { return waiting_ != nullptr; }
  /// Something was done for it: it runs to its end.
  bool changes() const { return changes_; }

  /// Whether the running coroutine should give up instead of waiting for others.
  static bool is_called_off() {
    return detail::errand != nullptr && detail::errand->called_off_ && !detail::errand->changes_;
  }
  /// Whether no process waits for the running coroutine any more, for work that can stop halfway through a change.
  static bool is_abandoned() { return detail::errand != nullptr && detail::errand->called_off_; }
  /// The running coroutine begins to change something.
  static void begin_to_change() {
    if (detail::errand != nullptr) detail::errand->changes_ = true;
  }

 private:
  friend class InterruptibleWait;
  Executor& executor_;
  Waiter* waiting_ = nullptr;
  Awaited awaited_;
  bool called_off_ = false;
  bool changes_ = false;
};

/// While it lives the running coroutine is on this errand, until it waits: then it takes the errand along.
class OnErrand {
 public:
  explicit OnErrand(Errand& errand) { detail::errand = &errand; }
  ~OnErrand() { detail::errand = nullptr; }
  OnErrand(const OnErrand&) = delete;
  OnErrand& operator=(const OnErrand&) = delete;
};

/// Part of an awaiter that can bear to be woken for nothing: wakes it when its errand is called off.
class InterruptibleWait {
 public:
  InterruptibleWait() = default;
  InterruptibleWait(const InterruptibleWait&) = delete;
  InterruptibleWait& operator=(const InterruptibleWait&) = delete;
  ~InterruptibleWait() { end(); }
  void begin(Waiter& waiter, Awaited awaited = {}) {
    errand_ = detail::errand;
    if (errand_ == nullptr) return;
    errand_->waiting_ = &waiter;
    errand_->awaited_ = awaited;
  }
  void end() {
    if (errand_ == nullptr) return;
    errand_->waiting_ = nullptr;
    std::exchange(errand_, nullptr)->awaited_ = {};
  }

 private:
  Errand* errand_ = nullptr;
};

}  // namespace corral
