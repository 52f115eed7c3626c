/// O_DIRECT reads and writes of one file, many at a time: what a guest does to its disk.
///
/// They hold the inode's glock deferred, beside each other. So no request moves the file's blocks, changes its size or
/// fills the kernel's pages while one of them is under way. Each claims its bytes, and one that meets another's write
/// is left to the usual way, which waits for all: no process sees half a write. A write that needs new blocks or a new
/// size is left to the usual way, too.
#pragma once

#include <optional>

#include "fs/data/file_parts.h"

namespace corral {

/// FileData::transfer().
Task<Result<std::optional<std::size_t>>> transfer_directly(FileParts& parts, const LockedInode& inode,
                                                           Transfer transfer);

}  // namespace corral
