/// Describes the hole that a write fills, from the file's mapped blocks, for placement by offset
/// (fs/core/space/region_placement.h).
#pragma once

#include <optional>

#include "fs/core/data/file_parts.h"
#include "fs/core/space/hole.h"

namespace corral {

/// Describes the first hole in `blocks`, up to the end of its zone. Hole::data_blocks is left to the caller. Returns
/// nothing where the file's allocation window places the blocks as well, as for an append.
Task<Result<std::optional<Hole>>> describe_hole(FileParts& parts, const LockedInode& inode, FileRange blocks);

}  // namespace corral
