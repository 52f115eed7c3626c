/// Ends a livelocked simulation. A step is one resumption of a coroutine, so a seed fails at the same point on a fast
/// machine and on a busy one.
#pragma once

#include <cinttypes>
#include <cstdint>
#include <cstdio>
#include <cstdlib>

#include "test/support/environment.h"

namespace corral::test {

class StepLimit {
 public:
  /// For each simulation of this process.
  static inline std::uint64_t most = number_from_environment("CORRAL_STEPS", 20'000'000);

  /// Aborts past the limit, because a cluster cannot be destroyed in mid-run. Catch2 and corral-sim then name the seed.
  void count(std::uint64_t steps) {
    steps_ += steps;
    if (steps_ <= most) return;
    std::fprintf(stderr, "livelock: the simulation has not ended after %" PRIu64 " steps (CORRAL_STEPS)\n", most);
    std::abort();
  }

 private:
  std::uint64_t steps_ = 0;
};

}  // namespace corral::test
