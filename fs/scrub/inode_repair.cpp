#include "fs/scrub/inode_repair.h"

#include "base/ondisk/dinode_times.h"
#include "fs/core/space/locked_groups.h"
#include "fs/fsck/directory_layout.h"

namespace corral::scrub {

namespace {

Result<std::vector<BlockNo>> take_allotted(Transaction& transaction, LockedGroups& groups, std::uint32_t count) {
  std::vector<BlockNo> taken;
  while (taken.size() < count) {
    TRY(const Extent extent,
        groups.allotment->take_blocks(transaction, count - static_cast<std::uint32_t>(taken.size())));
    for (std::uint32_t i = 0; i < extent.length; ++i)
      taken.push_back(extent.start + i);
  }
  return taken;
}

/// Errors of the kind `expected` come before any change.
Task<Result<>> commit_repair(Filesystem& filesystem, InodeBlocks& blocks, fsck::BlockBytes& block,
                             std::optional<DirectoryRemains> directory, BlockNo inode) {
  Volume& volume = filesystem.volume();
  auto& dinode = ondisk::view<ondisk::Dinode>(block);
  std::optional<ondisk::DirectoryPlan> plan;
  if (directory) plan.emplace(volume.geometry, std::move(directory->entries));
  const std::vector<BlockNo> freed = directory ? directory->old_blocks : std::vector<BlockNo>();
  const AllotmentRequest request{
      .goal = inode,
      .blocks = plan ? static_cast<std::uint32_t>(fsck::blocks_of(volume.geometry, *plan)) : 0,
      .owner = ownership_of(dinode),
      .exempt_from_limits = true,
      .may_wait_for_frees = false};
  if (request.owner.project != 0) CO_TRY_VOID(co_await filesystem.inodes().on_project_seen());
  CO_TRY(LockedGroups groups, co_await lock_resource_groups(filesystem.allocator(), request, freed));
  const auto logged = static_cast<std::uint32_t>(blocks.changed_blocks()) + 1 + request.blocks +
                      (groups.allotment ? groups.allotment->log_blocks() : 0) +
                      (groups.release ? groups.release->log_blocks() : 0);
  if (logged > volume.journal->max_transaction_blocks())
    co_return fail(EFBIG, "its {} blocks do not fit into one transaction", logged);
  CO_TRY(Transaction transaction,
         co_await volume.journal->begin({.blocks = logged, .revokes = static_cast<std::uint32_t>(freed.size())}));
  blocks.write(inode, block);
  if (!blocks.owns_changes()) co_return fail(EBUSY, "another inode uses one of its blocks");
  if (plan) {
    const auto taken = take_allotted(transaction, groups, request.blocks);
    if (!taken) co_return std::unexpected(volume.broken(taken.error()));
    // The kernel drops its cached listing when the mtime changes (fuse_readdir_cached()).
    ondisk::set_mtime(dinode, volume.clock.wall());
    fsck::write_directory(blocks, inode, *plan, *taken, block);
    dinode.blocks = 1 + request.blocks + directory->attribute_blocks;
    dinode.nlink = directory->nlink;
  }
  ondisk::set_ctime(dinode, volume.clock.wall());
  blocks.write(inode, block);
  blocks.log_changes(transaction);
  for (const BlockNo old : freed)
    CO_TRY_VOID(groups.release->free_logged(transaction, {old, 1}, request.owner));
  co_return Result<>{};
}

Task<Result<>> commit_restoration(Filesystem& filesystem, InodeBlocks& blocks) {
  CHECK_INVARIANT(blocks.changed_blocks() == 1);
  CO_TRY(Transaction transaction, co_await filesystem.journal()->begin({.blocks = 1}));
  if (!blocks.owns_changes()) co_return fail(EBUSY, "another inode uses one of its blocks");
  blocks.log_changes(transaction);
  co_return Result<>{};
}

Task<Result<>> attempt_repair(Task<Result<>> commit, Verdict& verdict) {
  CHECK_INVARIANT(verdict.remedy == Remedy::repair && !verdict.resume);
  const Result<> done = co_await commit;
  const int code = done ? 0 : done.error().code();
  if (code == ENOSPC || code == EDQUOT || code == EBUSY || code == EFBIG) {
    verdict.add({verdict.object, "the repair is not possible now: " + done.error().describe()});
    if (code == EBUSY || code == EFBIG) verdict.remedy = Remedy::fsck;
    co_return Result<>{};
  }
  if (done) verdict.remedy = Remedy::repaired;
  co_return done;
}

}  // namespace

Task<Result<>> repair_inode(Filesystem& filesystem, InodeBlocks& blocks, fsck::BlockBytes& dinode,
                            std::optional<DirectoryRemains> directory, Verdict& verdict) {
  return attempt_repair(commit_repair(filesystem, blocks, dinode, std::move(directory), verdict.object), verdict);
}

Task<Result<>> restore_block(Filesystem& filesystem, InodeBlocks& blocks, Verdict& verdict) {
  return attempt_repair(commit_restoration(filesystem, blocks), verdict);
}

}  // namespace corral::scrub
