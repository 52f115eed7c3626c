/// Looks at the seals of a mounted volume's blocks, and adds those that are missing.
#pragma once

#include <span>
#include <string_view>

#include "fs/core/filesystem.h"

namespace corral::scrub {

/// Reads a metadata block from the disk, in the background. Returns false if its seal shows damage.
Task<Result<bool>> read_sealed(Filesystem& filesystem, BlockNo block, std::span<std::byte> bytes);

/// Whether the block has an intact seal of the volume's epoch.
bool is_covered(Filesystem& filesystem, std::span<const std::byte> bytes, BlockNo block);

/// Why this mount cannot seal now. Empty if it can.
std::string_view obstacle_to_sealing(Filesystem& filesystem);

/// Logs the blocks as they are, and the commit seals them. The caller holds the freeze glock, and the blocks' glock
/// exclusively. Returns how many still needed that.
Task<Result<std::uint64_t>> seal_blocks(Filesystem& filesystem, Glock& glock, std::span<const BlockNo> blocks);

}  // namespace corral::scrub
