/// What all checks of one run share.
#pragma once

#include <chrono>
#include <cstdint>

#include "base/random.h"
#include "tools/qualify/meeting.h"
#include "tools/qualify/results.h"

namespace corral::qualify {

/// Where two hosts differ, the larger value counts, except for `wait` and `overwrites`.
struct Options {
  std::chrono::seconds wait{60};   ///< for the other host
  std::chrono::seconds load{30};   ///< how long the disk is saturated
  std::chrono::seconds outage{0};  ///< how long the user has to pull a cable
  std::uint32_t nodes = 16;        ///< the size of the planned cluster
  bool overwrites = false;         ///< data without a known signature may be overwritten
};

struct Bench {
  TestedDisk& disk;
  Meeting& meeting;
  Results& results;
  Options options;
  const bool& interrupted;
  Random random;
  nlohmann::json facts{};  ///< see read_storage_facts()

  Time now() const { return disk.executor().now(); }
  double milliseconds_since(Time began) const { return milliseconds_in(now() - began); }
  /// Never 0.
  std::uint64_t new_seed() { return random.next() | 1; }
};

}  // namespace corral::qualify
