/// Takes snapshots on one host, beside the other hosts' attempts, and compares each with a full copy of its cut.
#pragma once

#include "base/async/task.h"
#include "base/random.h"

namespace corral::sim {

class Host;
class Simulation;

/// Runs for as long as the host's clients work. A read must return the bytes of the cut, or fail. It may fail only if
/// the run has faults, or if the store was made to fail.
Task<void> take_snapshots(Simulation& simulation, Host& host, Random random);

}  // namespace corral::sim
