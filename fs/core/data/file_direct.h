/// Concurrent O_DIRECT reads and writes of one file, as a VM issues them.
///
/// The requests share the inode's glock in the deferred state, so nothing can move the file's blocks, change its size
/// or fill the page cache while one is in flight. Each request locks its byte range. One that overlaps a write falls
/// back to the normal path, which waits for all of them, so no reader sees a partial write. Allocating and extending
/// writes also fall back.
#pragma once

#include <optional>

#include "fs/core/data/file_parts.h"

namespace corral {

/// FileData::transfer().
Task<Result<std::optional<std::size_t>>> transfer_directly(FileParts& parts, const LockedInode& inode,
                                                           Transfer transfer);

}  // namespace corral
