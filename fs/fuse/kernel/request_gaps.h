/// Notices requests that the kernel has queued and taken back.
///
/// The kernel removes a killed thread's request if the server has not read it yet (request_wait_answer()). It numbers
/// requests as it queues them (fuse_dev_queue_req() in Linux 7.3), so that leaves a gap. Only a FORGET gets its number
/// when it is read, which may be ahead of queued requests. A process that takes a connection over begins with a gap.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>

#include "fs/fuse/kernel/protocol.h"

namespace corral {

class RequestGaps {
 public:
  /// Call this for every request, in the order of reading.
  void note(const fuse_in_header& request) {
    if (request.opcode == FUSE_INTERRUPT || (request.unique & protocol::kResent) != 0) return;
    if (request.opcode == FUSE_FORGET || request.opcode == FUSE_BATCH_FORGET) {
      forgets_ahead_.push_back(request.unique);
    } else {
      count_ += request.unique > next_ ? 1 : 0;
      next_ = std::max(next_, request.unique + kStep);
    }
    for (; !forgets_ahead_.empty() && forgets_ahead_.front() <= next_; forgets_ahead_.pop_front())
      next_ = std::max(next_, forgets_ahead_.front() + kStep);
  }
  std::uint64_t count() const { return count_; }

 private:
  static constexpr std::uint64_t kStep = 2;  ///< FUSE_REQ_ID_STEP

  std::uint64_t next_ = kStep;
  std::uint64_t count_ = 0;
  std::deque<std::uint64_t> forgets_ahead_;
};

}  // namespace corral
