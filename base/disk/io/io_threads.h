/// An I/O queue backed by a thread pool with blocking system calls, for hosts without io_uring. That is the default on
/// Enterprise Linux 9 (kernel.io_uring_disabled) and in containers (seccomp).
///
/// Linux AIO would need fewer threads, but io_submit() does the I/O in the caller (aio_read and aio_write in fs/aio.c,
/// Linux 6.1 and 6.12). It is asynchronous only for O_DIRECT on allocated blocks. Otherwise it would stall the event
/// loop, and the heartbeats with it. The system calls used here behave the same with and without O_DIRECT.
#pragma once

#include "base/async/helper_threads.h"
#include "base/disk/io/threaded_queue.h"

namespace corral {

class IoThreads final : public ThreadedQueue {
 public:
  /// Doubling it gained nothing on a local disk.
  static constexpr std::uint32_t kQueueDepth = 16;

  /// `refusal` is the errno with which io_uring setup failed.
  IoThreads(EventLoop& loop, unsigned depth, int refusal);

  std::string remark() const override;

 private:
  void start(std::uint32_t slot) override;
  /// Runs on a helper thread.
  void serve(std::uint32_t slot);

  int refusal_;
  HelperThreads threads_;  ///< destroyed before the members that it uses
};

}  // namespace corral
