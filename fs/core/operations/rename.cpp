#include "fs/core/operations/rename.h"

#include <algorithm>
#include <array>

#include <dirent.h>

#include "base/ondisk/dinode_times.h"
#include "fs/core/filesystem.h"
#include "fs/core/operations/link_count.h"
#include "fs/core/projects.h"
#include "fs/core/space/locked_groups.h"

namespace corral {

using namespace ondisk;

/// The ancestors of `directory`, from its parent up to the root. The caller must hold rename_glock.
Task<Result<std::vector<BlockNo>>> Rename::path_above(BlockNo directory) {
  std::vector<BlockNo> path;
  DirectoryEntry at{.address = directory};
  std::optional<std::uint64_t> formal_number;
  while (at.address != fs_.root()) {
    CO_TRY(const LockedInode locked, co_await inodes_.lock_if_there(at.address, formal_number));
    CO_TRY(at, co_await fs_.directories().lookup(locked, ".."));
    if (at.address == locked.address() || std::ranges::find(path, at.address) != path.end()) {
      co_return fail_corrupt("inode {}: its chain of parents does not end at the root", directory.value);
    }
    path.push_back(at.address);
    formal_number = at.formal_number;
  }
  co_return path;
}

Task<Result<InodeRef>> Rename::run() {
  const bool moves_files = crosses();
  if (!moves_files) CO_TRY_VOID(co_await lock_directories());
  CO_TRY(const bool nothing_to_do, co_await find_names());
  if (nothing_to_do) co_return InodeRef();
  for (const LockedInode* inode : {&moved_, &replaced_}) {
    if (moves_files && inode->held() && inode->is_directory())
      co_return fail_corrupt("inode {}: it is a directory, but its entry has another type", inode->address().value);
  }
  CO_TRY_VOID(check());
  if (crosses()) CO_TRY_VOID(co_await fs_.projects().check_move(moved_, old_directory_, new_directory_));
  if (crosses() && names_.mode == RenameMode::exchange)
    CO_TRY_VOID(co_await fs_.projects().check_move(replaced_, new_directory_, old_directory_));
  CO_TRY_VOID(co_await prepare());
  CO_TRY_VOID(co_await carry_out());
  co_return replaced_.held() && replaced_.inode().unlinked ? replaced_.reference() : InodeRef();
}

/// Only the rename glock keeps the directories' ancestry, and with it their lock order, from changing. So this waits
/// for one glock and tries the other, and after a failure begins with that one.
Task<Result<bool>> Rename::lock_in_any_order() {
  constexpr int kMostRounds = 16;
  constexpr int kMostRemoteRounds = 2;
  CO_TRY_VOID(fs_.volume().check_writable());
  CO_TRY(const InodeRef from, co_await inodes_.verify(names_.old_directory));
  CO_TRY(const InodeRef to, co_await inodes_.verify(names_.new_directory));
  std::array<Glock*, 2> glocks{&from->glock(), &to->glock()};
  for (int round = 0, remote = 0; round < kMostRounds && remote < kMostRemoteRounds; ++round) {
    const std::size_t first = round % 2;
    Glock& other = *glocks[1 - first];
    std::array<GlockHolder, 2> holders;
    CO_TRY(holders[first], co_await glocks[first]->acquire(GlockMode::exclusive));
    if (std::optional<GlockHolder> tried = other.try_acquire(GlockMode::exclusive)) {
      holders[1 - first] = *std::move(tried);
      CO_TRY(old_directory_, co_await inodes_.read_to_change_names(from, std::move(holders[0]), true));
      CO_TRY(new_directory_, co_await inodes_.read_to_change_names(to, std::move(holders[1]), false));
      co_return true;
    }
    if (other.node_mode() != GlockMode::exclusive || other.wanted_elsewhere()) ++remote;
  }
  co_return false;
}

/// find_names() reports the errors.
Task<bool> Rename::names_directory(const LockedInode& directory, const std::string& name) {
  const Result<DirectoryEntry> entry = co_await fs_.directories().lookup(directory, name);
  co_return entry && entry->type == DT_DIR;
}

Task<Result<bool>> Rename::lock_for_files() {
  CO_TRY(const bool is_locked, co_await lock_in_any_order());
  if (!is_locked) co_return false;
  const bool moves_directory = co_await names_directory(old_directory_, names_.old_name);
  const bool replaces_directory = co_await names_directory(new_directory_, names_.new_name);
  if (!moves_directory && !replaces_directory) co_return true;
  old_directory_.release();
  new_directory_.release();
  co_return false;
}

Task<Result<>> Rename::lock_directories() {
  const BlockNo old_directory = names_.old_directory.address();
  const BlockNo new_directory = names_.new_directory.address();
  if (old_directory == new_directory) {
    CO_TRY(old_directory_, co_await inodes_.lock_to_change_names(names_.old_directory, true));
    co_return Result<>{};
  }
  CO_TRY(std::vector<BlockNo> above_new, co_await path_above(new_directory));
  CO_TRY(std::vector<BlockNo> above_old, co_await path_above(old_directory));
  const bool new_below_old = std::ranges::find(above_new, old_directory) != above_new.end();
  const bool old_below_new = std::ranges::find(above_old, new_directory) != above_old.end();
  const bool new_first = old_below_new || (!new_below_old && new_directory < old_directory);
  above_source_ = std::move(above_old);
  above_target_ = std::move(above_new);
  if (new_first) {
    CO_TRY(new_directory_, co_await inodes_.lock_to_change_names(names_.new_directory, false));
  }
  CO_TRY(old_directory_, co_await inodes_.lock_to_change_names(names_.old_directory, true));
  if (!new_first) {
    CO_TRY(new_directory_, co_await inodes_.lock_to_change_names(names_.new_directory, false));
  }
  co_return Result<>{};
}

/// Finds both entries and locks their inodes. Returns true if they refer to the same inode, which makes the rename a
/// no-op.
Task<Result<bool>> Rename::find_names() {
  Directories& directories = fs_.directories();
  const LockedInode& to = target_directory();
  CO_TRY(source_, co_await directories.locate(old_directory_, names_.old_name));
  auto target = co_await directories.locate(to, names_.new_name);
  if (!target && target.error().code() != ENOENT) co_return std::unexpected(target.error());
  if (!target && names_.mode == RenameMode::exchange) co_return fail(ENOENT);
  if (target && names_.mode == RenameMode::no_replace) co_return fail(EEXIST);

  const BlockNo source = source_.entry.address;
  // One entry refers to an already locked directory, namely the other entry's parent.
  if (source == old_directory_.address() || source == to.address()) co_return fail(EINVAL);
  if (std::ranges::find(above_target_, source) != above_target_.end()) co_return fail(EINVAL);
  if (target) {
    const BlockNo over = target->entry.address;
    if (over == source) co_return true;
    if (over == old_directory_.address() || over == to.address() ||
        std::ranges::find(above_source_, over) != above_source_.end()) {
      co_return fail(names_.mode == RenameMode::exchange ? EINVAL : ENOTEMPTY);
    }
    target_ = *target;
  }
  CO_TRY_VOID(co_await lock_moved());
  co_return false;
}

/// Directories first, then by number.
Task<Result<>> Rename::lock_moved() {
  const DirectoryEntry& source = source_.entry;
  CO_TRY(InodeRef moved, fs_.inodes().get(source.address, source.formal_number));
  InodeRef replaced;
  bool moved_first = true;
  if (target_) {
    const DirectoryEntry& over = target_->entry;
    CO_TRY(replaced, fs_.inodes().get(over.address, over.formal_number));
    const bool source_is_directory = source.type == DT_DIR;
    const bool over_is_directory = over.type == DT_DIR;
    moved_first = source_is_directory != over_is_directory ? source_is_directory : source.address < over.address;
  }
  if (moved_first) {
    CO_TRY(moved_, co_await inodes_.lock(moved, GlockMode::exclusive));
  }
  if (replaced != nullptr) {
    CO_TRY(replaced_, co_await inodes_.lock(replaced, GlockMode::exclusive));
  }
  if (!moved_first) {
    CO_TRY(moved_, co_await inodes_.lock(moved, GlockMode::exclusive));
  }
  co_return Result<>{};
}

Result<> Rename::check() const {
  if (is_protected(moved_)) return fail(EPERM);
  if (!replaced_.held()) return {};
  if (is_protected(replaced_)) return fail(EPERM);
  if ((target_directory().dinode().flags & kDinodeAppendOnly) != 0) return fail(EPERM);
  if (names_.mode == RenameMode::exchange) return {};
  if (moved_.is_directory() && !replaced_.is_directory()) return fail(ENOTDIR);
  if (!moved_.is_directory() && replaced_.is_directory()) return fail(EISDIR);
  if (replaced_.is_directory() && !Directories::is_empty(replaced_)) return fail(ENOTEMPTY);
  return {};
}

/// Reserves space for the new entry, reads the affected blocks, and locks the resource groups.
Task<Result<>> Rename::prepare() {
  Directories& directories = fs_.directories();
  const bool exchanges = names_.mode == RenameMode::exchange;
  if (!target_) {
    CO_TRY(insertion_, co_await directories.prepare_insert(target_directory(), names_.new_name));
  }
  if (crosses() && moved_.is_directory()) {
    CO_TRY(moved_parent_, co_await directories.locate(moved_, ".."));
  }
  if (exchanges && crosses() && replaced_.is_directory()) {
    CO_TRY(replaced_parent_, co_await directories.locate(replaced_, ".."));
  }
  AllotmentRequest request;
  std::vector<BlockNo> relinked;
  if (insertion_) request.blocks = insertion_->new_blocks();
  request.goal = target_directory().address();
  request.owner = ownership_of(target_directory().dinode());
  if (replaced_.held() && !exchanges && has_one_name(replaced_)) {
    relinked.push_back(replaced_.address());
  }
  if (whiteout_inode_ != nullptr) {
    CO_TRY(whiteout_, co_await inodes_.lock(whiteout_inode_, GlockMode::exclusive));
    // The directory may have joined a project since the whiteout was created.
    CO_TRY_VOID(co_await fs_.projects().move(whiteout_, project_of(old_directory_.dinode())));
    relinked.push_back(whiteout_.address());
  }
  CO_TRY(LockedGroups groups, co_await lock_resource_groups(fs_.allocator(), request, std::move(relinked)));
  allotment_ = std::move(groups.allotment);
  release_ = std::move(groups.release);
  co_return Result<>{};
}

/// Removes the old entry, or points it at the whiteout. Inserting the new entry may have moved it to another leaf.
Task<Result<>> Rename::vacate(Transaction& transaction, WallTime time) {
  Directories& directories = fs_.directories();
  if (!whiteout_.held()) co_return co_await directories.remove(transaction, old_directory_, names_.old_name);
  release_->set_linked(transaction, whiteout_.address());
  const DirectoryEntry whiteout{whiteout_.address(), whiteout_.inode().formal_number(), DT_CHR};
  CO_TRY_VOID(co_await directories.replace(transaction, old_directory_, names_.old_name, whiteout));
  Dinode& dinode = whiteout_.modify(transaction);
  dinode.nlink = 1u;
  set_ctime(dinode, time);
  whiteout_.inode().unlinked = false;
  co_return Result<>{};
}

Task<Result<>> Rename::carry_out() {
  Directories& directories = fs_.directories();
  const LockedInode& to = target_directory();
  TransactionSize size;
  // The old entry, the new entry, ".." of both inodes, and the inodes themselves.
  size.blocks = 4 * Directories::kRemoveLogBlocks + 2 + (whiteout_.held() ? 1 : 0) +
                (insertion_ ? insertion_->log_blocks() : 0) + (allotment_ ? allotment_->log_blocks() : 0) +
                (release_ ? release_->log_blocks() : 0);
  CO_TRY(Transaction transaction, co_await fs_.volume().journal->begin(size));
  const WallTime time = fs_.volume().clock.wall();
  if (replaced_.held() && names_.mode != RenameMode::exchange && has_one_name(replaced_)) {
    release_->set_unlinked(transaction, replaced_.address());
  }
  const DirectoryEntry moved = source_.entry;
  if (target_) {
    const DirectoryEntry over = target_->entry;
    directories.replace(transaction, to, *target_, names_.new_name, moved);
    if (names_.mode == RenameMode::exchange) {
      directories.replace(transaction, old_directory_, source_, names_.old_name, over);
    } else {
      if (Result<> vacated = co_await vacate(transaction, time); !vacated)
        co_return std::unexpected(fs_.volume().broken(vacated.error()));
      replaced_.inode().unlinked = drop_link(transaction, replaced_, time);
    }
  } else {
    Result<> inserted = co_await directories.insert(transaction, allotment_ ? &*allotment_ : nullptr, to,
                                                    std::move(*insertion_), names_.new_name, moved);
    if (!inserted) co_return std::unexpected(fs_.volume().broken(inserted.error()));
    if (Result<> vacated = co_await vacate(transaction, time); !vacated)
      co_return std::unexpected(fs_.volume().broken(vacated.error()));
  }
  if (moved_parent_) {
    directories.replace(transaction, moved_, *moved_parent_, "..", {to.address(), to.inode().formal_number(), DT_DIR});
  }
  if (replaced_parent_) {
    directories.replace(transaction, replaced_, *replaced_parent_, "..",
                        {old_directory_.address(), old_directory_.inode().formal_number(), DT_DIR});
  }
  set_ctime(moved_.modify(transaction), time);
  moved_.inode().set_found(to.address(), names_.new_name);
  if (names_.mode == RenameMode::exchange) replaced_.inode().set_found(old_directory_.address(), names_.old_name);
  moved_.note_named(to.address(), names_.new_name);
  if (replaced_.held()) set_ctime(replaced_.modify(transaction), time);
  co_return Result<>{};
}

}  // namespace corral
