/// The scenarios of corral-sim whose faults are partial and never heal:
///
///     slow-disk   the array and each host have limits, and all hosts work as fast as they can
///     bad-link    one host's links lose packets, delay them, drop large ones, or lose their carrier
///     gray        both
///
/// The judge knows the faulty host. No other host may be fenced, fail a call, stop making progress, or have a heartbeat
/// take a quarter of the failure timeout.
#pragma once

#include <array>
#include <string_view>

#include "test/sim/cluster/simulation.h"

namespace corral::sim {

inline constexpr std::array<std::string_view, 3> kLivenessScenarios{"slow-disk", "bad-link", "gray"};
inline constexpr std::uint32_t kLivenessJournals = 5;

SimulationReport simulate_liveness(const SimulationOptions& options, DiskImage volume);

}  // namespace corral::sim
