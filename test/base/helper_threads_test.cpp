#include "base/async/helper_threads.h"

#include <atomic>
#include <filesystem>
#include <fstream>
#include <latch>

#include <sys/resource.h>
#include <unistd.h>

#include "base/sanitizers.h"
#include "test/support/catch.h"

namespace {
using namespace std::chrono_literals;

std::ptrdiff_t count_own_threads() {
  return std::distance(std::filesystem::directory_iterator("/proc/self/task"), {});
}

corral::Task<void> pause_loop(corral::EventLoop& loop, corral::Duration time) {
  co_await loop.executor().sleep_for(time);
}

template <class Condition>
void run_loop_until(corral::EventLoop& loop, Condition holds) {
  for (int left = 60'000; left != 0 && !holds(); --left)
    loop.run_until_done(pause_loop(loop, 1ms));
  REQUIRE(holds());
}
}  // namespace

TEST_CASE("idle helper threads exit, except the kept ones") {
  constexpr std::ptrdiff_t kCalls = 100;
  corral::EventLoop loop;
  std::latch all_run(kCalls + 1);
  corral::HelperThreads helpers(loop, {.most_threads = kCalls, .kept_threads = 2, .longest_idle = 1ms});
  for (std::ptrdiff_t call = 0; call < kCalls; ++call)
    helpers.start([&all_run] { all_run.arrive_and_wait(); });
  const std::ptrdiff_t busy = count_own_threads();
  all_run.arrive_and_wait();
  run_loop_until(loop, [busy] { return count_own_threads() <= busy - kCalls + 2; });
  loop.run_until_done(helpers.run([] {}));
}

// The sanitizers need the address space, and keep the default stack.
#if !CORRAL_SANITIZED
TEST_CASE("a call whose thread is refused runs later") {
  constexpr std::size_t kStackBytes = std::size_t{1} << 30;
  corral::EventLoop loop;
  std::atomic<bool> has_run = false;
  corral::HelperThreads helpers(loop, {.stack_bytes = kStackBytes});
  rlimit before{};
  getrlimit(RLIMIT_AS, &before);
  rlim_t pages = 0;
  std::ifstream("/proc/self/statm") >> pages;
  const rlimit tight{.rlim_cur = pages * static_cast<rlim_t>(getpagesize()) + kStackBytes / 2,
                     .rlim_max = before.rlim_max};
  REQUIRE(setrlimit(RLIMIT_AS, &tight) == 0);
  helpers.start([&has_run] { has_run = true; });
  loop.run_until_done(pause_loop(loop, 50ms));
  const bool ran_early = has_run;
  REQUIRE(setrlimit(RLIMIT_AS, &before) == 0);
  CHECK_FALSE(ran_early);
  run_loop_until(loop, [&has_run] { return has_run.load(); });
}
#endif
