/// More journals for a mounted volume, as gfs2_jadd adds them: the files journalN, inum_rangeN, statfs_changeN and
/// quota_changeN of nodes that are to come.
///
/// A node that mounts or recovers finds the journals by the directories jindex and per_node before anything is
/// replayed. So these two never change: new ones are made beside them, with all names, and when these and all files
/// stand on the disk, one block of the master directory lets their names stand for the new ones. Until then all that
/// was made has no links, and is freed like any such inode, whatever happened; afterwards the old directories are.
#pragma once

#include <cstdint>
#include <stop_token>

#include "base/async/task.h"
#include "base/result.h"
#include "fs/core/filesystem.h"

namespace corral {

/// Of a volume for several nodes: as many as its cluster area has slots.
inline constexpr std::uint32_t kMostSharedJournals = 64;

struct AddedJournals {
  std::uint32_t first = 0;  ///< number of the first new one
  std::uint32_t count = 0;
  std::uint64_t mebibytes = 0;  ///< of each
};

/// Adds `count` journals of so many MiB; 0: as large as the first one that is there. All or none: EINVAL for a size
/// that no journal has, or too many; ENOSPC with what is missing; ECANCELED. One node of the volume does this at a
/// time.
Task<Result<AddedJournals>> add_journals(Filesystem& filesystem, std::uint64_t count, std::uint64_t mebibytes,
                                         std::stop_token stop);

}  // namespace corral
