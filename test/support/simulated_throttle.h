/// The limits of a simulated array, or of one host's way to it. It serves commands in the order of their arrival.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>

#include "base/async/task.h"

namespace corral {

struct SimulatedThrottle {
  std::uint64_t iops = 1'000'000;
  std::uint64_t bytes_per_second = 100'000'000'000;
  /// Further commands are rejected, and their initiator sends them again after a pause.
  std::size_t queue_depth = 1024;
  std::deque<Time> queue{};  ///< when its commands end

  Task<void> pass(Executor& executor, std::uint64_t bytes) {
    constexpr std::uint64_t kSecond = 1'000'000'000;
    for (;;) {
      while (!queue.empty() && queue.front() <= executor.now())
        queue.pop_front();
      if (queue.size() < queue_depth) break;
      co_await executor.sleep_for(std::chrono::milliseconds(50));
    }
    const Duration takes(std::max(kSecond / iops, bytes * kSecond / bytes_per_second));
    queue.push_back((queue.empty() ? executor.now() : queue.back()) + takes);
    co_await executor.sleep_until(queue.back());
  }
};

}  // namespace corral
