/// FileData's implementation of fallocate(2). Private to fs/core/data/file_*.cpp.
#pragma once

#include "fs/core/data/file_data.h"
#include "fs/core/data/file_parts.h"

namespace corral {

/// FileData::allocate_for_a_while().
Task<Result<>> allocate_file(FileParts& parts, const LockedInode& inode, FileData::Allocation& allocation);

}  // namespace corral
