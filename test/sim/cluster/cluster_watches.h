/// Judges that look at a running cluster from outside, again and again, for as long as the run lasts.
#pragma once

#include "base/random.h"
#include "base/task.h"

namespace corral::sim {

class Simulation;

/// No member expects more votes than there are hosts, however many lives these have had.
Task<void> watch_votes(Simulation& simulation);

/// Copies the disk, and asks the nodes as a mount does before it writes. A copy is recognised by every node that has
/// lived on and answers. The disk itself is never taken for a copy.
Task<void> watch_copies(Simulation& simulation, Random random);

}  // namespace corral::sim
