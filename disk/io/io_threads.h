/// An I/O queue on helper threads, each of which makes one system call at a time: for where io_uring is refused. That
/// is the rule on Enterprise Linux 9 (sysctl kernel.io_uring_disabled) and in containers (seccomp).
///
/// Linux AIO would need fewer threads, but io_submit() reads and writes in its caller (fs/aio.c, aio_read and
/// aio_write, in Linux 6.1 and 6.12). Only with O_DIRECT on blocks that are there does it not wait for the disk; else
/// the loop would stand still, and heartbeats with it. The system calls below do the same with O_DIRECT and without.
#pragma once

#include "base/helper_threads.h"
#include "disk/io/threaded_queue.h"

namespace corral {

class IoThreads final : public ThreadedQueue {
 public:
  /// `refusal`: the errno that came of asking for io_uring.
  IoThreads(EventLoop& loop, unsigned depth, int refusal);

  std::string remark() const override;

 private:
  void start(std::uint32_t slot) override;
  /// On a helper thread.
  void serve(std::uint32_t slot);

  int refusal_;
  HelperThreads threads_;  ///< ends before what its calls use
};

}  // namespace corral
