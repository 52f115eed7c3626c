/// A sweep repeats one check for many seeds, power cuts or damaged blocks. The gate runs a fifth of each long sweep.
/// With CORRAL_SWEEP=full, as in the suite `sweeps`, all of it runs.
#pragma once

#include <cstdint>
#include <cstdlib>
#include <string_view>

#include "test/support/environment.h"

namespace corral::test {

inline constexpr std::uint64_t kShortSweepDivisor = 5;

inline bool sweeps_are_full() noexcept {
  const char* form = std::getenv("CORRAL_SWEEP");
  return form != nullptr && std::string_view(form) == "full";
}

/// The number of cases to try, which is at least one.
inline std::uint64_t sweep_size(std::uint64_t full_size) {
  return sweeps_are_full() ? full_size : (full_size + kShortSweepDivisor - 1) / kShortSweepDivisor;
}

inline std::uint64_t sweep_seeds(std::uint64_t full_size) {
  return number_from_environment("CORRAL_SEEDS", sweep_size(full_size));
}

/// Whether to try this one of consecutively numbered cases. The seed shifts the sample, so test/search reaches all.
inline bool is_in_sweep(std::uint64_t index) {
  return sweeps_are_full() || index % kShortSweepDivisor == run_seed() % kShortSweepDivisor;
}

}  // namespace corral::test
