/// A sweep repeats one check for many seeds, power cuts or damaged blocks. The gate runs a sample of each long sweep:
/// a fifth of each dimension that is sampled, and less under the sanitizers. With CORRAL_SWEEP=full, as in the suite
/// `sweeps`, all of it runs.
#pragma once

#include <algorithm>
#include <cstdint>
#include <cstdlib>
#include <string_view>

#include "base/sanitizers.h"
#include "test/support/environment.h"

namespace corral::test {

inline constexpr std::uint64_t kShortSweepDivisor = 5;
inline constexpr std::uint64_t kSanitizedSweepDivisor = 20;

inline bool sweeps_are_full() noexcept {
  const char* form = std::getenv("CORRAL_SWEEP");
  return form != nullptr && std::string_view(form) == "full";
}

/// The sanitizers' short form needs only to reach the code, because the optimized build tries more cases.
inline bool is_sanitized_sample() noexcept {
  return CORRAL_SANITIZED != 0 && !sweeps_are_full();
}

/// The number of cases to try, which is at least one.
inline std::uint64_t sweep_size(std::uint64_t full_size) {
  const std::uint64_t divisor = is_sanitized_sample() ? kSanitizedSweepDivisor : kShortSweepDivisor;
  return sweeps_are_full() ? full_size : (full_size + divisor - 1) / divisor;
}

/// The number of rounds for a test that the optimized gate runs in full.
inline std::uint64_t sweep_rounds(std::uint64_t full_size) {
  return is_sanitized_sample() ? std::min<std::uint64_t>(full_size, 2) : full_size;
}

inline std::uint64_t sweep_seeds(std::uint64_t full_size) {
  return number_from_environment("CORRAL_SEEDS", sweep_size(full_size));
}

/// Whether to try this one of consecutively numbered cases. The seed shifts the sample, so test/search reaches all.
inline bool is_in_sweep(std::uint64_t index) {
  return sweeps_are_full() || index % kShortSweepDivisor == run_seed() % kShortSweepDivisor;
}

}  // namespace corral::test
