#include "fs/fuse/kernel/request_throttle.h"

#include <vector>

#include "base/memory/memory_reserve.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"

namespace corral {
namespace {

/// A server that reads a large request whenever the throttle admits one, during a shortage of memory.
struct ThrottledServer {
  ThrottledServer() { detail::memory_is_short = true; }
  ~ThrottledServer() { detail::memory_is_short = false; }
  ThrottledServer(const ThrottledServer&) = delete;
  ThrottledServer& operator=(const ThrottledServer&) = delete;

  Task<void> read_requests(std::size_t count) {
    for (; read < count; ++read) {
      co_await throttle.wait_until_admitted();
      in_flight.push_back(buffers.take(DataBuffers::kMostBytes));
    }
  }
  void run_for(Duration duration) {
    const Time end = clock.now() + duration;
    clock.run_until(executor, [&] { return clock.now() >= end; });
  }

  static constexpr std::size_t kMostInFlight = RequestThrottle::kLeastLimitBytes / DataBuffers::kMostBytes;
  ManualClock clock;
  Executor executor{clock};
  DataBuffers buffers{0};
  RequestThrottle throttle{executor, buffers};
  std::vector<DataBuffers::Buffer> in_flight;
  std::size_t read = 0;
  Scope tasks{executor};
};

TEST_CASE_METHOD(ThrottledServer, "a slow disk does not raise the number of requests in flight") {
  tasks.spawn(read_requests(100));
  for (std::size_t ended = 0; ended < 20; ++ended) {
    run_for(RequestThrottle::kLongestStall / 2);
    REQUIRE(read == kMostInFlight + ended);
    in_flight.pop_back();
  }
}

TEST_CASE_METHOD(ThrottledServer, "requests that wait for a queued one do not keep it out, and the limit returns") {
  tasks.spawn(read_requests(100));
  run_for(RequestThrottle::kLongestStall * 7 / 2);
  REQUIRE(in_flight.size() == kMostInFlight + 3);
  in_flight.clear();
  run_for(RequestThrottle::kLongestStall / 2);
  CHECK(in_flight.size() == kMostInFlight);
}

TEST_CASE_METHOD(ThrottledServer, "a stall admits one of many waiting requests") {
  for (int waiter = 0; waiter < 50; ++waiter)
    tasks.spawn(read_requests(100));
  run_for(RequestThrottle::kLongestStall * 3 / 2);
  CHECK(in_flight.size() == kMostInFlight + 1);
}

TEST_CASE_METHOD(ThrottledServer, "the end of a shortage admits all requests") {
  tasks.spawn(read_requests(20));
  REQUIRE(read == kMostInFlight);
  detail::memory_is_short = false;
  run_for(RequestThrottle::kLongestStall / 2);
  CHECK(read == 20);
}

}  // namespace
}  // namespace corral
