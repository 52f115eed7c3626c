// A lane is a process that plays one round after the other in a directory of its own, and has them judged.
// Several lanes run at once, so that each stall meets several calls.
#pragma once

#include "test/differential/late/board.h"

namespace differential::late {

/// Returns when the supervisor stops the run. The last rounds stay in the mounts and in the mirror.
void run_lane(const Settings& settings, SharedState& shared, size_t lane);

/// Compares the rounds that earlier runs have left with their mirrors. Prints the differences, and returns false then.
bool verify_kept_rounds(const Settings& settings);

}  // namespace differential::late
