/// One io_uring of the kernel's, as ring.h and ring_threads.h use it. For one thread at a time.
#pragma once

#include <cstdint>

#include <liburing.h>

#include "disk/io/io_queue.h"

namespace corral {

struct NativeRing {
  NativeRing() = default;
  NativeRing(const NativeRing&) = delete;
  NativeRing& operator=(const NativeRing&) = delete;
  ~NativeRing();

  /// 0, or a negative errno. `for_this_thread`: no other one will submit to it.
  int create(unsigned depth, bool for_this_thread);
  /// For the next submission. There must be room.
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
