/// Checkers that periodically inspect a running cluster from outside.
#pragma once

#include "base/async/task.h"
#include "base/random.h"

namespace corral::sim {

class Simulation;

/// Checks that no member expects more votes than there are hosts, however many incarnations those have had.
Task<void> watch_votes(Simulation& simulation);

/// Changes the failure timeout again and again, as corral config set does but without waiting for the nodes. Checks
/// that no node holds a lease when another has installed a view without it.
Task<void> watch_timeout_changes(Simulation& simulation, Random random);

/// Copies the disk, and queries the nodes as a mount does before it writes. Every surviving node that replies must
/// expose the copy, and the original must never be mistaken for a copy.
Task<void> watch_copies(Simulation& simulation, Random random);

}  // namespace corral::sim
