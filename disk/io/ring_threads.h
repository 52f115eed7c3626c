/// An I/O queue on several threads, each with an io_uring of its own. For the direct reads and writes of a host full of
/// guests: most of what such a request costs is the kernel's work of submitting it, and of taking its answer
/// (sequel.h). These threads do both. What may be read or written, and where, the loop's thread has decided.
#pragma once

#include <memory>
#include <vector>

#include "base/helper_threads.h"
#include "base/result.h"
#include "disk/io/threaded_queue.h"

namespace corral {

class RingThreads final : public ThreadedQueue {
 public:
  /// Fails where io_uring is refused.
  static Result<std::unique_ptr<RingThreads>> open(EventLoop& loop, unsigned threads);
  ~RingThreads() override;

 private:
  struct Lane;

  RingThreads(EventLoop& loop, std::vector<std::unique_ptr<Lane>> lanes);
  void start(std::uint32_t slot) override;
  bool end_turn() override;
  void hand_out();
  /// On the lane's thread, until the queue is destroyed.
  void serve(Lane& lane);

  std::vector<std::unique_ptr<Lane>> lanes_;
  std::size_t next_lane_ = 0;
  std::vector<std::uint32_t> started_;  ///< slots that no lane has yet
  HelperThreads threads_;               ///< ends before the lanes
};

}  // namespace corral
