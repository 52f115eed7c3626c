/// The scenario of corral-sim in which two hosts cache dentries, while both create, remove, rename and chown the same
/// names. Any thread may stall at any step, and one host's process crashes or is fenced.
///
/// A run fails if a call sees a name or an owner that was outdated before it began, if a dentry that was always true is
/// unhashed, or if a call fails or hangs without a reason.
#pragma once

#include <string_view>

#include "test/sim/cluster/simulation.h"

namespace corral::sim {

inline constexpr std::string_view kNameScenario = "kernel-names";
inline constexpr std::uint32_t kNameJournals = 3;

/// Each second of `options.time` is one round. The report counts the calls that needed no request as deeds.
SimulationReport simulate_names(const SimulationOptions& options, DiskImage volume);

}  // namespace corral::sim
