#include "fs/fuse/kernel/client_follower.h"

#include <sched.h>

#include "base/async/cpu_affinity.h"
#include "base/async/helper_threads.h"
#include "test/support/catch.h"

using namespace corral;

namespace {
/// Returns in how many of 1000 periods the FUSE server follows the client.
int periods_followed(FollowChoice& choice, double following, double free) {
  int followed = 0;
  for (int period = 0; period < 1000; ++period) {
    followed += choice.follows() ? 1 : 0;
    choice.period_ended(choice.follows() ? following : free);
  }
  return followed;
}

int allowed_cpus() {
  cpu_set_t allowed{};
  sched_getaffinity(0, sizeof(allowed), &allowed);
  return CPU_COUNT(&allowed);
}
}  // namespace

TEST_CASE("the loop follows its client for as long as that is clearly faster") {
  FollowChoice choice;
  CHECK(periods_followed(choice, 105, 100) < 100);
  CHECK(periods_followed(choice, 150, 100) > 900);
  CHECK(periods_followed(choice, 80, 100) < 100);
}

TEST_CASE("a helper thread does not inherit the loop's processor") {
  const int all = allowed_cpus();
  EventLoop loop;
  HelperThreads threads(loop, 1);
  REQUIRE(pin_thread(static_cast<unsigned>(sched_getcpu())));
  CHECK(allowed_cpus() == 1);
  int inherited = 0;
  loop.run_until_done(threads.run([&inherited] { inherited = allowed_cpus(); }));
  CHECK(inherited == all);
}
