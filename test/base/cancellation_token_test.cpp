#include "base/async/cancellation_token.h"

#include <string>

#include "base/async/sync.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"

using namespace corral;

namespace {
struct Cancellable {
  ManualClock clock;
  Executor executor{clock};
  CancellationToken token{executor};
};

Task<void> lock_and_note(Mutex& mutex, CancellationToken& token, char name, std::string& order) {
  const CancellationScope scope(token);
  const std::optional<Mutex::Guard> guard = co_await mutex.lock_unless_cancelled();
  order += guard ? name : '-';
}

Task<void> lock_until(Mutex& mutex, Event& done) {
  const Mutex::Guard guard = co_await mutex.lock();
  co_await done.wait();
}
}  // namespace

TEST_CASE_METHOD(Cancellable, "a cancelled request begins no change, and a change ends the time for cancelling") {
  const CancellationScope scope(token);
  const bool changes_first = GENERATE(false, true);
  if (changes_first) REQUIRE(CancellationToken::may_begin_change());
  token.cancel();
  CHECK(CancellationToken::may_begin_change() == changes_first);
  CHECK(token.changes() == changes_first);
}

TEST_CASE_METHOD(Cancellable, "a kill during an invisible change takes effect at its end") {
  const CancellationScope scope(token);
  int calls = 0;
  const OnCancel counted([&calls] { ++calls; });
  {
    const InvisibleChange invisible;
    REQUIRE(CancellationToken::may_begin_change());
    token.cancel();
    CHECK(calls == 0);
  }
  CHECK(CancellationToken::is_cancelled());
  token.cancel();
  CHECK(calls == 1);
}

TEST_CASE_METHOD(Cancellable, "an optional step can be cancelled, and its request still counts as a change") {
  const CancellationScope scope(token);
  REQUIRE(CancellationToken::may_begin_change());
  token.cancel();
  {
    const OptionalStep optional;
    CHECK_FALSE(CancellationToken::may_begin_change());
  }
  {
    const InvisibleChange invisible;
  }
  CHECK(token.changes());
}

TEST_CASE_METHOD(Cancellable, "a cancelled request leaves the queue of a mutex") {
  Mutex mutex(executor);
  Event done(executor);
  CancellationToken patient(executor);
  std::string order;
  Scope tasks(executor);
  tasks.spawn(lock_until(mutex, done));
  tasks.spawn(lock_and_note(mutex, token, 'a', order));
  tasks.spawn(lock_and_note(mutex, patient, 'b', order));
  token.cancel();
  executor.run_ready();
  CHECK(order == "-");
  done.set();
  executor.run_ready();
  CHECK(order == "-b");
  CHECK_FALSE(mutex.locked());
}
