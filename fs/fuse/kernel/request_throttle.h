/// Keeps the data of the requests in flight within the memory reserve (base/memory/memory_reserve.h).
///
/// Each thread that reads or writes can have a request of 1 MiB in flight, so requests take turns during a shortage of
/// memory. A READ waits before it takes its buffer. A WRITE arrives with its data, so the server leaves all requests in
/// the kernel's queue while WRITEs hold too much. The requests in flight may be waiting for one that is not admitted,
/// so the limit rises whenever none of them ends for a while.
#pragma once

#include <cstddef>

#include "base/async/sync.h"
#include "base/memory/data_buffers.h"

namespace corral {

class RequestThrottle {
 public:
  static constexpr std::size_t kLeastLimitBytes = 8 * DataBuffers::kMostBytes;
  /// For speed only: after this time without progress, the limit rises by one request.
  static constexpr Duration kLongestStall = std::chrono::seconds(1);

  /// `buffers` has the data of the requests.
  RequestThrottle(Executor& executor, const DataBuffers& buffers)
      : executor_(executor), buffers_(buffers), waiting_(executor) {}

  /// Whether another request may take a buffer now. It may not overtake one that waits.
  bool admits() { return !waiting_.locked() && is_below_limit(); }
  Task<void> wait_until_admitted();

 private:
  bool is_below_limit();
  std::size_t with_another_request() const { return buffers_.used_bytes() + DataBuffers::kMostBytes; }

  Executor& executor_;
  const DataBuffers& buffers_;
  Mutex waiting_;  ///< only the first waiter may raise the limit
  std::size_t limit_bytes_ = kLeastLimitBytes;
};

}  // namespace corral
