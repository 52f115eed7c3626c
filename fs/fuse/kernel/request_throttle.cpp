#include "fs/fuse/kernel/request_throttle.h"

#include <algorithm>

#include "base/memory/memory_reserve.h"

namespace corral {

bool RequestThrottle::is_below_limit() {
  limit_bytes_ = std::clamp(with_another_request(), kLeastLimitBytes, limit_bytes_);
  return !is_memory_short() || buffers_.used_bytes() < limit_bytes_;
}

Task<void> RequestThrottle::wait_until_admitted() {
  constexpr Duration kBetweenLooks = std::chrono::milliseconds(1);
  const Mutex::Guard first = co_await waiting_.lock();
  Time progress = executor_.now();
  while (!is_below_limit()) {
    const std::size_t before = buffers_.used_bytes();
    co_await executor_.sleep_for(kBetweenLooks);
    if (buffers_.used_bytes() < before) progress = executor_.now();
    if (executor_.now() - progress >= kLongestStall) limit_bytes_ = std::max(limit_bytes_, with_another_request());
  }
}

}  // namespace corral
