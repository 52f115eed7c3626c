/// The resource groups: the index (file rindex) and each group's header.
#pragma once

#include <optional>
#include <vector>

#include "fs/fsck/volume.h"

namespace corral::fsck {

/// What the groups are needed for. A repair writes their bitmaps, and cuts off whatever lies outside them.
enum class GroupPurpose : std::uint8_t { read, repair };

/// Finds all groups and lays out volume.map by them. The index is believed where it agrees with the headers;
/// what it lacks, or has wrong, is found by searching for headers in the space that no group covers, and at last from
/// that space alone. EIO where no group can be found, and for a repair if the files contradict such a layout.
/// Gives the index as it has to be where the one on the disk is not so and is to be rewritten.
Task<Result<std::optional<std::vector<ondisk::ResourceGroupIndexEntry>>>> load_groups(
    Volume& volume, GroupPurpose purpose = GroupPurpose::read);

/// The entry that describes the group.
ondisk::ResourceGroupIndexEntry index_entry(const Group& group);

}  // namespace corral::fsck
