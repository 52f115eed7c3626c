/// The resource groups: the index (file rindex) and each group's header.
#pragma once

#include <optional>
#include <vector>

#include "fs/fsck/volume.h"

namespace corral::fsck {

/// Finds all groups and lays out volume.map by them. The index is believed where it agrees with the headers;
/// what it lacks, or has wrong, is found by searching for headers in the space that no group covers, and at last from
/// that space alone. EIO where no group can be found.
/// Gives the index as it has to be where the one on the disk is not so and is to be rewritten.
Task<Result<std::optional<std::vector<ondisk::ResourceGroupIndexEntry>>>> load_groups(Volume& volume);

/// The entry that describes the group.
ondisk::ResourceGroupIndexEntry index_entry(const Group& group);

}  // namespace corral::fsck
