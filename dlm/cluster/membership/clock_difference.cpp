#include "dlm/cluster/membership/clock_difference.h"

#include <array>
#include <cstdlib>
#include <utility>

#include <fmt/format.h>

namespace corral::cluster {

namespace {
constexpr std::int64_t kMs = 1000;
/// A larger difference means unsynchronised clocks. A heartbeat is read within a fraction of this time.
constexpr std::int64_t kToleranceMs = 3 * kMs;
}  // namespace

std::int64_t milliseconds_of(WallTime time) {
  return time.seconds * kMs + time.nanoseconds / 1'000'000;
}

std::optional<std::int64_t> clock_difference(const Slot& slot, Duration silence, WallTime now) {
  if (slot.wall_ms == 0) return std::nullopt;
  // Unsigned arithmetic, because the value on the disk is untrusted.
  const auto ahead = static_cast<std::int64_t>(static_cast<std::uint64_t>(slot.wall_ms) +
                                               static_cast<std::uint64_t>(silence / std::chrono::milliseconds(1)) -
                                               static_cast<std::uint64_t>(milliseconds_of(now)));
  if (ahead >= -kToleranceMs && ahead <= kToleranceMs) return std::nullopt;
  return ahead / kMs;
}

std::string describe_clock_difference(std::int64_t seconds) {
  constexpr std::array<std::pair<std::int64_t, const char*>, 3> kUnits{
      {{86400, "days"}, {3600, "hours"}, {60, "minutes"}}};
  const char* direction = seconds < 0 ? "behind" : "ahead of";
  const std::int64_t length_of_it = std::abs(seconds);
  for (const auto& [length, name] : kUnits) {
    // A count of one is expressed in the next smaller unit.
    const std::int64_t rounded = (length_of_it + length / 2) / length;
    if (rounded > 1) return fmt::format("{} {} {}", rounded, name, direction);
  }
  return fmt::format("{} seconds {}", length_of_it, direction);
}

}  // namespace corral::cluster
