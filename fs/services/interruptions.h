/// Ends the waits of coroutines that are no longer needed. A wait for a lock can last until an operator has fenced a
/// dead node or thawed the volume, and an unmount must not wait for that.
#pragma once

#include <list>

#include "base/async/cancellation_token.h"

namespace corral {

class Interruptions {
 public:
  explicit Interruptions(Executor& executor) : executor_(executor) {}

  /// While this object exists, interrupt_all() makes the waits of the coroutine that created it fail with EINTR.
  class Allowed {
   public:
    explicit Allowed(Interruptions& all)
        : all_(all), token_(all.tokens_.emplace(all.tokens_.end(), all.executor_)), scope_(*token_) {}
    ~Allowed() { all_.tokens_.erase(token_); }
    Allowed(const Allowed&) = delete;
    Allowed& operator=(const Allowed&) = delete;
    void interrupt() const { token_->cancel(); }

   private:
    Interruptions& all_;
    std::list<CancellationToken>::iterator token_;
    CancellationScope scope_;
  };

  void interrupt_all() {
    for (CancellationToken& token : tokens_)
      token.cancel();
  }

 private:
  Executor& executor_;
  std::list<CancellationToken> tokens_;
};

}  // namespace corral
