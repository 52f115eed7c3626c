/// One rename(2), in four steps: lock the directories, find and lock the two inodes, reserve space and read the
/// affected blocks, and apply everything in one transaction. Only the last step changes anything.
///
/// Lock order: directories before their entries, ancestors before descendants, and otherwise ascending inode number.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/async/task.h"
#include "base/clock.h"
#include "base/result.h"
#include "fs/core/inode.h"
#include "fs/core/names/directory.h"
#include "fs/core/operations/kernel_inodes.h"
#include "fs/core/space/allocator.h"

namespace corral {

enum class RenameMode { replace, no_replace, exchange };

class Rename {
 public:
  struct Names {
    const InodeHold& old_directory;
    std::string old_name;
    const InodeHold& new_directory;
    std::string new_name;
    RenameMode mode;
  };
  /// `whiteout`, if given, replaces the old entry.
  Rename(Filesystem& filesystem, KernelInodes& inodes, Names names, InodeRef whiteout)
      : fs_(filesystem), inodes_(inodes), names_(std::move(names)), whiteout_inode_(std::move(whiteout)) {}

  /// Locks two different directories without Filesystem::rename_glock(), which only the move of a directory needs.
  /// Returns false, and holds nothing, if a name is a directory's, or if the glocks are too contended.
  Task<Result<bool>> lock_for_files();
  /// Call this once, with the freeze glock. If the directories differ, it needs lock_for_files() or the rename glock.
  /// Returns the inode that lost its last link, if any. The locks are held until this object is destroyed.
  Task<Result<InodeRef>> run();
  /// The inode that had the new name. It is not held if there was none, or if the rename was a no-op.
  const LockedInode& replaced() const { return replaced_; }

 private:
  Task<Result<std::vector<BlockNo>>> path_above(BlockNo directory);
  Task<Result<>> lock_directories();
  Task<Result<bool>> lock_in_any_order();
  Task<bool> names_directory(const LockedInode& directory, const std::string& name);
  Task<Result<bool>> find_names();
  Task<Result<>> lock_moved();
  Result<> check() const;
  Task<Result<>> prepare();
  Task<Result<>> vacate(Transaction& transaction, WallTime time);
  Task<Result<>> carry_out();
  bool crosses() const { return new_directory_.held(); }
  const LockedInode& target_directory() const { return crosses() ? new_directory_ : old_directory_; }

  Filesystem& fs_;
  KernelInodes& inodes_;
  const Names names_;
  LockedInode old_directory_;
  LockedInode new_directory_;          ///< not held where both are the same
  std::vector<BlockNo> above_source_;  ///< ancestors of the old directory, if they differ
  std::vector<BlockNo> above_target_;  ///< ancestors of the new directory, if they differ
  Directories::Location source_;
  std::optional<Directories::Location> target_;
  LockedInode moved_;
  LockedInode replaced_;  ///< not held if there is no target
  std::optional<Directories::Insertion> insertion_;
  std::optional<Allotment> allotment_;
  std::optional<Release> release_;
  /// The location of ".." in a directory that changes its parent.
  std::optional<Directories::Location> moved_parent_;
  std::optional<Directories::Location> replaced_parent_;
  InodeRef whiteout_inode_;
  LockedInode whiteout_;
};

}  // namespace corral
