/// Repairs blocks that fail their checksums. docs/internals/CHECKSUMS.md explains the rules.
#pragma once

#include <set>

#include "fs/fsck/flip_view.h"
#include "fs/fsck/volume.h"

namespace corral::fsck {

/// What a silent check of the whole volume has found, with some flips restored.
struct FlipTrial {
  Flips flips;                                ///< those in blocks that are in use
  std::set<std::pair<Kind, BlockNo>> faults;  ///< of the structure
  std::map<BlockNo, BrokenSeal> broken;
};
using TryFlips = std::function<Task<Result<FlipTrial>>(FlipView::Choose is_restored)>;

/// Finds all flips of the epoch, and restores those that add no fault to the volume. That takes one trial for an
/// otherwise healthy volume, and at most six.
Task<Result<>> restore_flips(WorkingCopy& disk, Findings& findings, ondisk::Geometry geometry, ondisk::Epoch epoch,
                             TryFlips try_flips);

/// After all other passes: offers a new seal for each block that is in use and still fails its own.
Task<Result<>> check_seals(Volume& volume);

}  // namespace corral::fsck
