/// An I/O queue with several threads, each with its own io_uring, for the direct I/O of many guests. Most of such a
/// request's cost is kernel work to submit it and to deliver the FUSE reply (completion_hook.h), and these threads do
/// both. The event loop still decides what may be read or written, and where.
#pragma once

#include <memory>
#include <vector>

#include "base/async/helper_threads.h"
#include "base/disk/io/threaded_queue.h"
#include "base/result.h"

namespace corral {

class RingThreads final : public ThreadedQueue {
 public:
  /// Fails if io_uring is not permitted.
  static Result<std::unique_ptr<RingThreads>> open(EventLoop& loop, unsigned threads);
  ~RingThreads() override;

 private:
  struct Lane;

  RingThreads(EventLoop& loop, std::vector<std::unique_ptr<Lane>> lanes);
  void start(std::uint32_t slot) override;
  bool end_turn() override;
  void hand_out();
  /// Runs on the lane's thread until the queue is destroyed.
  void serve(Lane& lane);

  std::vector<std::unique_ptr<Lane>> lanes_;
  std::size_t next_lane_ = 0;
  std::vector<std::uint32_t> started_;  ///< slots not yet assigned to a lane
  HelperThreads threads_;               ///< destroyed before the lanes
};

}  // namespace corral
