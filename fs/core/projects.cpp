// Projects: opening, and the checks of other operations.
#include "fs/core/projects.h"

#include <utility>

#include <dirent.h>

#include "fs/core/filesystem.h"
#include "fs/core/space/quota_table.h"
#include "fs/core/system_inode.h"

namespace corral {

Projects::Projects(Filesystem& filesystem) : fs_(filesystem), opening_(filesystem.volume().executor) {}

Result<InodeRef> Projects::master() const {
  const auto& identity = fs_.superblock().master_dir;
  return fs_.inodes().get(BlockNo(identity.addr), identity.formal_ino);
}

Task<Result<>> Projects::open() {
  QuotaTable& quota = fs_.allocator().quota();
  if (quota.has_projects()) co_return Result<>{};
  CO_TRY(InodeRef directory, master());
  CO_TRY(LockedInode locked, co_await fs_.inodes().lock(std::move(directory), GlockMode::shared));
  const auto entry = co_await fs_.directories().lookup(locked, ondisk::kProjectFileName);
  locked.release();
  if (entry ? entry->type != DT_REG : entry.error().code() == ENOENT) co_return Result<>{};
  CO_TRY_VOID(entry);
  const Mutex::Guard alone = co_await opening_.lock();
  if (quota.has_projects()) co_return Result<>{};
  CO_TRY(InodeRef file, fs_.inodes().get(entry->address, entry->formal_number));
  CO_TRY_VOID(co_await quota.open_projects(std::move(file)));
  fs_.inodes().on_project_seen = nullptr;
  co_return Result<>{};
}

Task<Result<std::optional<ondisk::ProjectRecord>>> Projects::record_of(const LockedInode& inode) {
  return fs_.allocator().quota().project(ondisk::project_of(inode.dinode()));
}

/// 0 also for the ID of a released project.
Task<Result<std::uint32_t>> Projects::live_project_of(const LockedInode& inode) {
  CO_TRY(const auto record, co_await record_of(inode));
  co_return record ? record->id.value() : 0;
}

Task<Result<bool>> Projects::is_top(const LockedInode& inode) {
  if (!inode.is_directory()) co_return false;
  CO_TRY(const auto record, co_await record_of(inode));
  co_return record.has_value() && record->has_top(inode.dinode());
}

Task<Result<std::optional<ondisk::ProjectRecord>>> Projects::find(BlockNo inode) {
  if (inode == fs_.root()) co_return std::nullopt;
  CO_TRY(const InodeHold held, fs_.operations().inodes.hold(inode));
  QuotaTable& quota = fs_.allocator().quota();
  if (!quota.has_projects() && fs_.glocks().clustered() && !fs_.volume().withdrawn) {
    // Another node may have created the first project. But on a volume without any, df must not wait for a recovery.
    CO_TRY(const InodeRef directory, master());
    if (co_await is_to_be_had(fs_.volume().executor, directory->glock())) CO_TRY_VOID(co_await open());
  }
  if (!quota.has_projects()) co_return std::nullopt;
  CO_TRY(LockedInode locked, co_await fs_.operations().inodes.lock(held, GlockMode::shared));
  const std::uint32_t project = ondisk::project_of(locked.dinode());
  locked.release();
  co_return co_await quota.project(project);
}

Task<Result<>> Projects::check_same(const LockedInode& one, const LockedInode& other) {
  if (ondisk::project_of(one.dinode()) == ondisk::project_of(other.dinode())) co_return Result<>{};
  CO_TRY(const auto first, co_await record_of(one));
  CO_TRY(const auto second, co_await record_of(other));
  if (!first && !second) co_return Result<>{};
  for (const auto& record : {first, second})
    if (record && !record->is_complete()) seen_incomplete_.insert(record->id);
  co_return fail(EXDEV);
}

Task<Result<>> Projects::check_move(const LockedInode& moved, const LockedInode& from, const LockedInode& to) {
  const Result<> same = co_await check_same(from, to);
  if (same || same.error().code() != EXDEV) co_return same;
  CO_TRY(const std::uint32_t target, co_await live_project_of(to));
  CO_TRY(const bool top, co_await is_top(moved));
  co_return (top && target == 0) ? Result<>{} : same;
}

Task<Result<>> Projects::release_if_top(const LockedInode& inode) {
  CO_TRY(const bool top, co_await is_top(inode));
  if (!top) co_return Result<>{};
  co_return co_await fs_.allocator().quota().update_projects(
      {ondisk::project_of(inode.dinode())},
      [](Transaction&, std::uint32_t, ondisk::ProjectRecord& record) { record.release(); });
}

}  // namespace corral
