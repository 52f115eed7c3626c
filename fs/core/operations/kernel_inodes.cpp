#include "fs/core/operations/kernel_inodes.h"

#include <algorithm>
#include <utility>

#include "fs/core/file_maps.h"
#include "fs/core/filesystem.h"

namespace corral {

namespace {
Result<LockedInode> admit_change_of_names(LockedInode directory, bool removes) {
  if (!directory.is_directory()) return fail(ENOTDIR);
  if (directory.dinode().nlink == 0) return fail(ENOENT);
  const std::uint32_t forbidding = ondisk::kDinodeImmutable | (removes ? ondisk::kDinodeAppendOnly : 0);
  if ((directory.dinode().flags & forbidding) != 0) return fail(EPERM);
  return directory;
}
}  // namespace

Task<Result<Entry>> KernelInodes::enter(const LockedInode& inode) {
  // An inode without links or local references may have been freed, and its dinode would still look the same.
  const Inode& known = inode.inode();
  if (inode.dinode().nlink == 0 && !known.is_referenced()) co_return fail(ESTALE);
  CO_TRY_VOID(co_await fs_.inodes().pin(inode.reference()));
  co_return entered(inode);
}

Entry KernelInodes::entered(const LockedInode& inode) {
  ++inode.inode().lookups;
  return Entry{attributes_of(inode.dinode(), fs_.volume().geometry)};
}

Task<Result<LockedInode>> KernelInodes::lock(InodeRef inode, GlockMode mode) {
  CO_TRY(LockedInode locked, co_await fs_.inodes().lock(std::move(inode), mode));
  if (mode == GlockMode::exclusive && (locked.dinode().flags & ondisk::kDinodeTruncateInProgress) != 0) {
    // A read-only operation must not wait for a thaw.
    if (const auto changing = fs_.volume().try_join_change()) CO_TRY_VOID(co_await fs_.data().resume_truncate(locked));
  }
  if (mode == GlockMode::exclusive && FileMaps::may_be_marked(locked)) CO_TRY_VOID(co_await fs_.maps().admit(locked));
  co_return locked;
}

Task<Result<LockedInode>> KernelInodes::lock(const InodeHold& inode, GlockMode mode) {
  CO_TRY(InodeRef known, co_await verify(inode));
  co_return co_await lock(std::move(known), mode);
}

/// These two are never freed, and the kernel counts no reference to them.
bool KernelInodes::is_permanent(BlockNo inode) const {
  return inode == fs_.root() || inode == BlockNo(fs_.superblock().master_dir.addr);
}

Result<InodeHold> KernelInodes::hold(BlockNo inode) {
  InodeRef permanent = is_permanent(inode) ? fs_.inodes().find(inode) : nullptr;
  if (permanent != nullptr) return InodeHold(std::move(permanent));
  return fs_.inodes().hold(inode);
}

Task<Result<InodeRef>> KernelInodes::verify(const InodeHold& inode) {
  if (inode.is_replaced()) co_return fail(ESTALE);
  const InodeRef& known = inode.reference();
  if (!is_permanent(inode.address()) && !fs_.inodes().is_certain(*known)) co_return co_await find_again(known);
  co_return known;
}

/// The kernel knows this inode from an earlier incarnation. Other nodes may have freed it since, so verify it.
Task<Result<InodeRef>> KernelInodes::find_again(InodeRef known) {
  // A concurrent lookup may give the object the number of the block's new inode.
  const std::uint64_t wanted = known->formal_number();
  CO_TRY(const Filesystem::FoundDinode found, co_await fs_.find_dinode(known->address(), ondisk::BlockState::dinode));
  if (found.dinode().num.formal_ino != wanted) co_return fail(ESTALE);
  CO_TRY_VOID(co_await fs_.inodes().pin(known));
  co_return known;
}

Task<Result<LockedInode>> KernelInodes::lock_if_there(BlockNo inode, std::optional<std::uint64_t> formal_number) {
  const auto is_other = [&](std::uint64_t number) { return formal_number && *formal_number != number; };
  if (InodeRef known = fs_.inodes().find(inode); known != nullptr && known->lookups != 0) {
    if (is_other(known->formal_number())) co_return fail(ESTALE);
    co_return co_await lock(InodeHold(std::move(known)), GlockMode::shared);
  }
  CO_TRY(Filesystem::FoundDinode found, co_await fs_.find_dinode(inode, ondisk::BlockState::dinode));
  const std::uint64_t number = found.dinode().num.formal_ino;
  if (is_other(number)) co_return fail(ESTALE);
  CO_TRY(InodeRef there, fs_.inodes().get(inode, number));
  co_return co_await fs_.inodes().read(std::move(there), std::move(found.holder));
}

Task<Result<LockedInode>> KernelInodes::lock_to_change(const InodeHold& inode) {
  CO_TRY_VOID(fs_.volume().check_writable());
  co_return co_await lock(inode, GlockMode::exclusive);
}

Task<Result<LockedInode>> KernelInodes::lock_to_change_names(const InodeHold& directory, bool removes) {
  CO_TRY(LockedInode locked, co_await lock_to_change(directory));
  co_return admit_change_of_names(std::move(locked), removes);
}

Task<Result<LockedInode>> KernelInodes::read_to_change_names(InodeRef directory, GlockHolder holder, bool removes) {
  CO_TRY(LockedInode locked, co_await fs_.inodes().read(std::move(directory), std::move(holder)));
  co_return admit_change_of_names(std::move(locked), removes);
}

void KernelInodes::forget(BlockNo inode, std::uint64_t count) {
  InodeRef known = fs_.inodes().find(inode);
  if (known == nullptr) return;
  known->lookups -= std::min(count, known->lookups);
  fs_.reclaimer().reclaim_if_unused(known);
}

}  // namespace corral
