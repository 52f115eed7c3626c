/// FileData's implementation of fallocate(2). Private to fs/data/file_*.cpp.
#pragma once

#include "fs/data/file_data.h"
#include "fs/data/file_parts.h"

namespace corral {

/// FileData::allocate_for_a_while().
Task<Result<>> allocate_file(FileParts& parts, const LockedInode& inode, FileData::Allocation& allocation);

}  // namespace corral
