#include "fs/core/operations.h"

#include <algorithm>

#include "fs/core/filesystem.h"
#include "fs/core/projects.h"
#include "fs/core/space/shared_totals.h"

namespace corral {

Task<Result<>> Operations::sync() {
  CO_TRY_VOID(co_await fs_.data().write_back_all());
  if (fs_.volume().journal == nullptr) co_return Result<>{};
  if (fs_.volume().withdrawn) co_return fail(EIO);
  co_return co_await fs_.volume().journal->flush_with_device();
}

Task<Result<Operations::Statistics>> Operations::statistics() {
  CO_TRY(SpaceFigures figures, co_await fs_.allocator().totals().figures());
  figures.free_blocks = fs_.allocator().usable_of(figures.free_blocks);
  co_return Statistics{.blocks = figures.total_blocks,
                       .free_blocks = figures.free_blocks,
                       .inodes = figures.dinodes + figures.free_blocks,
                       .free_inodes = figures.free_blocks,
                       .block_size_bytes = fs_.volume().geometry.block_size(),
                       .name_max_bytes = ondisk::kNameMaxBytes,
                       .available_blocks = figures.free_blocks};
}

Task<Result<Operations::Statistics>> Operations::statistics(BlockNo inode) {
  CO_TRY(const InodeHold held, inodes.hold(inode));
  // This comes first, because it makes the other nodes merge their changes.
  CO_TRY(Statistics figures, co_await statistics());
  CO_TRY(const auto project, co_await fs_.projects().find(held.address()));
  if (!project) co_return figures;
  const auto used = [](std::uint64_t stored) { return static_cast<std::int64_t>(stored) < 0 ? 0 : stored; };
  const std::uint64_t blocks = used(project->blocks);
  figures.blocks = project->block_limit != 0 ? project->block_limit.value() : blocks + figures.free_blocks;
  figures.free_blocks = figures.blocks - std::min(blocks, figures.blocks);
  figures.available_blocks = std::min(figures.available_blocks, figures.free_blocks);
  // statfs(2) has no separate field for available inodes, so the total shrinks to keep the usage right.
  const std::uint64_t dinodes = used(project->inodes);
  figures.inodes = project->inode_limit != 0 ? std::min(project->inode_limit.value(), dinodes + figures.free_inodes)
                                             : dinodes + figures.available_blocks;
  figures.free_inodes = figures.inodes - std::min(dinodes, figures.inodes);
  co_return figures;
}

Task<Result<std::uint64_t>> Operations::trim(std::uint64_t start_bytes, std::uint64_t length_bytes,
                                             std::uint64_t minimum_bytes) {
  CO_TRY_VOID(fs_.volume().check_writable());
  CO_TRY_VOID(co_await fs_.journal()->flush());
  co_return co_await fs_.allocator().trim(start_bytes, length_bytes, minimum_bytes);
}

}  // namespace corral
