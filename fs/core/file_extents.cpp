#include "fs/core/file_extents.h"

#include "fs/core/data/file_parts.h"
#include "fs/core/filesystem.h"

namespace corral {

namespace {
constexpr std::size_t kMostExtentsInPart = 1024;
constexpr std::uint64_t kMostBlocksInPart = std::uint64_t{1} << 16;
}  // namespace

Task<Result<FileExtents>> list_extents(Filesystem& filesystem, BlockNo inode, FileBlock first) {
  CO_TRY(const InodeHold held, filesystem.operations().inodes.hold(inode));
  CO_TRY(const LockedInode locked, co_await filesystem.operations().inodes.lock(held, GlockMode::shared));
  if (!locked.is_regular()) co_return fail(EINVAL, "inode {} is not a regular file", inode.value);
  FileExtents part{.size_bytes = locked.size_bytes(), .is_stuffed = locked.is_stuffed()};
  if (part.is_stuffed) co_return part;
  MetadataTree& tree = filesystem.tree();
  const FileBlock end(filesystem.volume().geometry.blocks_for(kMaxFileBytes));
  for (std::uint64_t blocks = 0; first < end;) {
    if (part.extents.size() == kMostExtentsInPart || blocks == kMostBlocksInPart) {
      part.next = first;
      break;
    }
    CO_TRY(MappedRun run, co_await tree.map(locked, first, kMostBlocksInPart - blocks));
    if (run.is_hole()) {
      // A hole costs one step for each level of the tree, however long it is.
      CO_TRY(run, co_await tree.map(locked, first, end - first));
    } else {
      part.extents.push_back(run);
      blocks += run.length;
    }
    first += run.length;
  }
  co_return part;
}

}  // namespace corral
