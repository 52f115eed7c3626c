/// One kernel io_uring, for ring.h and ring_threads.h. Only one thread may use it at a time.
#pragma once

#include <cstdint>

#include <liburing.h>

#include "base/disk/io/io_queue.h"

namespace corral {

struct NativeRing {
  NativeRing() = default;
  NativeRing(const NativeRing&) = delete;
  NativeRing& operator=(const NativeRing&) = delete;
  ~NativeRing();

  /// Returns 0 or a negative errno. `for_this_thread` promises that no other thread will submit.
  int create(unsigned depth, bool for_this_thread);
  /// Queues a request for the next submission. The submission queue must have a free entry.
  void queue(const IoRequest& request, std::uint32_t slot);
  /// Calls `take(slot, result)` for each request that has completed.
  template <class Take>
  void reap(Take take) {
    unsigned head = 0;
    unsigned count = 0;
    io_uring_cqe* completion = nullptr;
    io_uring_for_each_cqe(&ring, head, completion) {
      take(static_cast<std::uint32_t>(io_uring_cqe_get_data64(completion)), completion->res);
      ++count;
    }
    if (count > 0) io_uring_cq_advance(&ring, count);
  }

  io_uring ring{};
  bool created = false;
};

}  // namespace corral
