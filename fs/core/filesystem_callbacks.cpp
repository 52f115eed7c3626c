#include "fs/core/filesystem_callbacks.h"

#include "base/disk/thin_pool.h"
#include "fs/core/data/dirty_data.h"
#include "fs/core/data/shared_tail.h"
#include "fs/core/filesystem.h"
#include "fs/core/space/quota_table.h"
#include "fs/core/space/shared_totals.h"

namespace corral {

/// A read-only mount has no changes, and a withdrawn one cannot write them.
Result<> FilesystemCallbacks::nothing_written() const {
  return fs_.volume().withdrawn ? Result<>(fail(EIO)) : Result<>{};
}

Task<Result<>> FilesystemCallbacks::write_blocks(Glock& glock) {
  if (!fs_.volume().writable()) co_return nothing_written();
  co_return co_await fs_.journal()->sync(glock.blocks());
}

Task<Result<>> FilesystemCallbacks::write_inode(Glock& glock) {
  if (!fs_.volume().writable()) co_return nothing_written();
  const BlockNo address(glock.name().number);
  Result<> written;
  // The data goes first, because the node would withdraw if a full thin pool refused it during the commit. A short
  // append needs no new space, so the commit writes it beside the log blocks, which saves a round trip.
  if (InodeRef inode = fs_.inodes().find(address)) {
    if (inode->tail && inode->dirty && inode->dirty->has_only_ordered(inode->tail->fetched()))
      written = co_await fs_.journal()->flush();
    if (written) written = co_await fs_.data().write_back(*inode);
  }
  if (written) written = co_await write_blocks(glock);
  // The waiting node may be the one that is to free this inode. It cannot get the glock, so this node tries again.
  if (is_pool_full(written)) {
    const BlockRef dinode = fs_.volume().cache.find(glock.blocks(), address);
    if (dinode != nullptr && dinode->as<ondisk::Dinode>().nlink == 0) fs_.reclaimer().found({&address, 1});
  }
  co_return written;
}

Task<Result<>> FilesystemCallbacks::write_everything(Glock&) {
  if (!fs_.volume().writable()) co_return nothing_written();
  co_return co_await fs_.freezer().giving_up();
}

Task<Result<>> FilesystemCallbacks::write_statfs(Glock&) {
  if (!fs_.volume().writable()) co_return nothing_written();
  QuotaTable& quota = fs_.allocator().quota();
  // A failure is the journal's, which has reported it, or leaves the changes for the next sync.
  if (quota.has_projects()) {
    if (const auto changing = fs_.volume().try_change()) static_cast<void>(co_await quota.sync_projects());
  }
  co_return co_await fs_.allocator().totals().giving_up();
}

Task<void> FilesystemCallbacks::invalidate_inode(GlockName name) {
  return fs_.allocator().forget_system_file(BlockNo(name.number));
}

Task<void> FilesystemCallbacks::invalidate_group(GlockName name) {
  fs_.glocks().release_unneeded();
  fs_.allocator().forget_group(BlockNo(name.number));
  co_return;
}

void FilesystemCallbacks::iopen_wanted(GlockName name) {
  const BlockNo inode(name.number);
  if (fs_.glocks().on_free_wanted) fs_.glocks().on_free_wanted(inode);
  fs_.reclaimer().wanted_by_another(inode);
}

void FilesystemCallbacks::thaw_wanted(GlockName) {
  fs_.freezer().thaw_wanted();
}

void FilesystemCallbacks::glock_failed(const Error& error) {
  fs_.volume().withdraw(error);
}

}  // namespace corral
