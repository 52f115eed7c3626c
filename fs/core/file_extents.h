/// Lists where a file's data is on the device, for `corral extents`. FUSE does not pass FIEMAP on.
///
/// The list comes in parts, so that neither memory nor the time under the inode's glock grows with the file. It
/// includes data that waits for write-back in this process, whose blocks were allocated at write(2), and blocks past
/// EOF.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "base/async/task.h"
#include "base/result.h"
#include "fs/core/data/metadata_tree.h"

namespace corral {

class Filesystem;

struct FileExtents {
  std::uint64_t size_bytes = 0;
  bool is_stuffed = false;
  /// In file order, without holes. The last extent may continue in the next part.
  std::vector<MappedRun> extents{};
  std::optional<FileBlock> next{};  ///< where the next part begins, unless this is the last
};

/// Returns the part that begins at `first`. The kernel must know the inode (ESTALE), and it must be a regular file
/// (EINVAL).
Task<Result<FileExtents>> list_extents(Filesystem& filesystem, BlockNo inode, FileBlock first);

}  // namespace corral
