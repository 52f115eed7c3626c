/// The scenario `rejoin` of corral-sim. One of two nodes is fenced or crashes again and again, while the applications
/// on its host keep running (survivors.h).
#pragma once

#include "test/sim/cluster/simulation.h"

namespace corral::sim {

/// The node is lost once for each three seconds of `options.time`.
SimulationReport simulate_rejoins(const SimulationOptions& options, std::uint32_t journals, DiskImage volume);

}  // namespace corral::sim
