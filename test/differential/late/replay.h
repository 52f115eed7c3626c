// The judge: it repeats the calls of a round on ext4, one after the other.
//
// One call of a round may be in doubt, because its process was killed in it. That call may have had its whole effect,
// a prefix of it, or none. But it has had that effect before the next call began, so one of these replays must give
// every later result and the final state.
#pragma once

#include "test/differential/late/snapshot.h"

namespace differential::late {

/// Creates the empty directory of a round.
void make_round_directory(const std::string& directory);

/// Returns the state of `mirror`, a directory on ext4, after the replay that explains the records and `found`.
/// Throws std::runtime_error with the differences if there is no such replay.
TreeState explain(std::span<const Record> records, const TreeState& found, const std::string& mirror);

}  // namespace differential::late
