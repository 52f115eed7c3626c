/// The scenario of corral-sim in which processes on modelled kernels get signals and exit at any moment, while a disk
/// or a node stalls, or the volume is frozen. No node fails.
///
/// A run fails if a call has an effect after its process has exited or its lock has passed on, if a failed call changes
/// a name, if two conflicting locks are held or one is left over, or if a stall keeps a killed request that cannot have
/// changed anything.
#pragma once

#include <string_view>

#include "test/sim/cluster/simulation.h"

namespace corral::sim {

inline constexpr std::string_view kKillScenario = "kernel-kills";
/// The volume needs this failure timeout, so that no stall ends in a fence.
inline constexpr std::uint32_t kKillFailureTimeoutMs = 60'000;

/// Each second of `options.time` is one round of jobs, with at most one stall. The report counts killed calls as
/// deaths.
SimulationReport simulate_kills(const SimulationOptions& options, std::uint32_t nodes, DiskImage volume);

}  // namespace corral::sim
