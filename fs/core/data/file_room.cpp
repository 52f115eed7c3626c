/// FileData: finding room for new blocks, and the times of a change.
#include <algorithm>

#include "base/ondisk/dinode_times.h"
#include "fs/core/data/file_hole.h"
#include "fs/core/data/file_parts.h"

namespace corral {

namespace {

/// One append to a large file says little about the next, so its old size counts only up to this for its window.
constexpr std::uint64_t kMostResumedBlocks = 256;

/// A file that is extended after it was closed is likely to be extended again.
void resume_window(const LockedInode& inode, FileRange blocks, std::uint64_t file_blocks) {
  AllocationWindow& window = inode.inode().window;
  if (window.next.value != 0 || blocks.end <= file_blocks || inode.is_stuffed() || inode.dinode().blocks <= 1) return;
  const std::uint64_t grown = std::min<std::uint64_t>(inode.dinode().blocks, kMostResumedBlocks);
  window.resume(MetadataTree::goal(inode), static_cast<std::uint32_t>(grown));
}

}  // namespace

void touch(const Volume& volume, ondisk::Dinode& dinode) {
  const WallTime now = volume.clock.wall();
  set_mtime(dinode, now);
  set_ctime(dinode, now);
}

Task<Result<FileRoom>> find_room(FileParts& parts, const LockedInode& inode, FileRange blocks, MetadataTree::Cost cost,
                                 bool exempt_from_limits) {
  const FileBlock first(blocks.first);
  std::uint64_t count = blocks.end - blocks.first;
  resume_window(inode, blocks, parts.volume.geometry.blocks_for(inode.size_bytes()));
  CO_TRY(std::optional<Hole> hole, co_await describe_hole(parts, inode, blocks));
  AllotmentRequest request;
  if (hole) {
    // The next zone has another place, so the caller must come again for it.
    if (const std::uint64_t in_zone = hole->first + hole->span - first; in_zone < count) {
      count = in_zone;
      CO_TRY(cost, co_await parts.tree.allocation_cost(inode, first, count));
    }
    hole->data_blocks = cost.data_blocks;
    request.hole = &*hole;
  }
  request.goal = MetadataTree::goal(inode);
  request.blocks = cost.new_blocks;
  request.owner = ownership_of(inode.dinode());
  request.exempt_from_limits = exempt_from_limits;
  request.window = &inode.inode().window;
  // A project decides how much of a larger request it grants at once, because that bounds the overshoot.
  if (request.owner.project == 0 || count == 1 || cost.new_blocks <= 1) {
    auto whole = co_await parts.allocator.allot(request);
    if (whole) co_return FileRoom{std::move(*whole), count, cost};
    const int code = whole.error().code();
    if (count == 1 || (code != ENOSPC && code != EDQUOT)) co_return std::unexpected(whole.error());
  }

  CO_TRY(MetadataTree::Cost least, co_await parts.tree.allocation_cost(inode, first, 1));
  request.blocks = std::max(least.new_blocks, 1u);
  request.wished = cost.new_blocks - request.blocks;
  auto allotment = co_await parts.allocator.allot(request);
  if (!allotment) co_return std::unexpected(allotment.error());
  while (cost.new_blocks > allotment->available()) {
    std::uint64_t excess = cost.new_blocks - allotment->available();
    count = std::max<std::uint64_t>(1, count - std::min(count - 1, excess));
    CO_TRY(cost, co_await parts.tree.allocation_cost(inode, first, count));
  }
  co_return FileRoom{std::move(*allotment), count, cost};
}

}  // namespace corral
