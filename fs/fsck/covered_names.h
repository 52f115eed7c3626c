/// Recovers directory entries whose name length is wrong, or that the previous entry's corrupt record length covers.
#pragma once

#include <map>
#include <vector>

#include "fs/fsck/directory_layout.h"

namespace corral::fsck {

/// Returns the name length, up to `room`, that matches the entry's hash. Returns 0 if none does.
std::size_t name_length_by_hash(const ondisk::Dirent& dirent, std::size_t room);

struct CoveredName {
  BlockNo directory;
  NameEntry entry;
};

/// For each unreferenced inode, finds a covered entry with its inode number, its formal number and a valid hash. The
/// kernel deletes an entry by covering it, so deleted entries look the same. An inode with several candidates is
/// therefore skipped, and a directory's candidate must be in the parent that its ".." names.
Task<Result<std::map<BlockNo, CoveredName>>> find_covered_names(Volume& volume, const std::vector<BlockNo>& nameless);

}  // namespace corral::fsck
