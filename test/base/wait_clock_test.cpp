#include "base/async/wait_clock.h"

#include "base/async/cancellation_token.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"

using namespace corral;
using namespace std::chrono_literals;

namespace {
Task<void> wait_for_each_kind(Executor& executor, CancellationToken& token) {
  const CancellationScope scope(token);
  token.wait_clock().start(executor.now());
  co_await executor.sleep_for(1ms);
  {
    const WaitScope outer(WaitKind::journal);
    co_await executor.sleep_for(10ms);
    const WaitScope inner(WaitKind::locks);
    co_await executor.sleep_for(20ms);
  }
  {
    const WaitScope locks(WaitKind::locks);
    co_await executor.sleep_for(100ms);
  }
  co_await executor.sleep_for(2ms);
}
}  // namespace

TEST_CASE("a request's waits are charged to the outermost scope, and otherwise to the disk") {
  ManualClock clock;
  Executor executor(clock);
  CancellationToken token(executor);
  Scope scope(executor);
  scope.spawn(wait_for_each_kind(executor, token));
  while (scope.running() != 0) {
    clock.advance_to(clock.now() + 1ms);
    executor.fire_timers();
    executor.run_ready();
  }
  const WaitTimes times = token.wait_clock().take();
  CHECK(times.disk == 3ms);
  CHECK(times.journal == 30ms);
  CHECK(times.locks == 100ms);
  CHECK(token.wait_clock().take().total() == 0ms);
}
