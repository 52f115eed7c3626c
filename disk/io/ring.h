/// An I/O queue on one io_uring: takes the requests of a turn, submits them together at the turn's end, and takes what
/// the kernel has completed.
#pragma once

#include <memory>

#include "base/result.h"
#include "disk/io/io_queue.h"

namespace corral {

struct NativeRing;

class Ring final : public IoQueue {
 public:
  /// Fails where the kernel, or what keeps this process, refuses io_uring. Must be called on the loop's thread.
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
