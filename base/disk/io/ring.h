/// An I/O queue on one io_uring. It collects the requests of one event loop iteration, submits them together at its
/// end, and reaps the completions.
#pragma once

#include <memory>

#include "base/disk/io/io_queue.h"
#include "base/result.h"

namespace corral {

struct NativeRing;

class Ring final : public IoQueue {
 public:
  /// Fails if the kernel or a seccomp filter refuses io_uring. Must be called on the event loop thread.
  static Result<std::unique_ptr<Ring>> open(EventLoop& loop, unsigned depth);
  ~Ring() override;

  /// System calls made to submit requests.
  std::uint64_t submissions() const { return submissions_; }

 private:
  Ring(EventLoop& loop, std::unique_ptr<NativeRing> native, unsigned depth);
  void start(std::uint32_t slot) override;
  bool end_turn() override;
  void submit();
  void reap();

  std::unique_ptr<NativeRing> native_;
  std::uint64_t unsubmitted_ = 0;
  std::uint64_t submissions_ = 0;
  std::unique_ptr<EventLoop::Watch> watch_;
};

}  // namespace corral
