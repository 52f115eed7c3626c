/// Numbers that can be chosen for a run of the tests: seeds, counts.
#pragma once

#include <cstdint>
#include <cstdlib>

namespace corral::test {

/// Decimal, or hexadecimal with 0x; `otherwise` where the variable is not set.
inline std::uint64_t number_from_environment(const char* variable, std::uint64_t otherwise) {
  const char* text = std::getenv(variable);
  return text != nullptr ? std::strtoull(text, nullptr, 0) : otherwise;
}

/// The seed of a random test: CORRAL_SEED, or that of the run (CORRAL_RUN_SEED), or 1. Only test/search draws seeds.
inline std::uint64_t run_seed() {
  return number_from_environment("CORRAL_SEED", number_from_environment("CORRAL_RUN_SEED", 1));
}

}  // namespace corral::test
