#include "deploy/csi/fs_group.h"

#include <fcntl.h>
#include <sys/stat.h>

#include "deploy/csi/files.h"
#include "deploy/csi/status.h"
#include "deploy/csi/tree_cursor.h"

namespace corral::csi {

namespace {

mode_t mode_for_group(const struct stat& status) {
  return status.st_mode | (S_ISDIR(status.st_mode) ? S_ISGID | 0770 : 0660);
}

bool belongs_to(const struct stat& status, gid_t group) {
  return status.st_gid == group && status.st_mode == mode_for_group(status);
}

/// Returns whether the file is a directory. The descriptor keeps a tenant from swapping in a symlink.
Result<bool> give_to_group(const FileDescriptor& file, const std::string& name, gid_t group) {
  struct stat status{};
  if (fstat(file.get(), &status) != 0) return fail_errno("examining {}", name);
  const bool done = belongs_to(status, group) ||
                    (fchownat(file.get(), "", static_cast<uid_t>(-1), group, AT_EMPTY_PATH) == 0 &&
                     (S_ISLNK(status.st_mode) || chmod(path_of(file).c_str(), mode_for_group(status) & ALLPERMS) == 0));
  // An immutable file must not keep the pod from starting.
  if (!done && errno != EPERM) return fail_errno("giving {} to group {}", name, group);
  return S_ISDIR(status.st_mode);
}

Result<> give_entry_to_group(TreeCursor& cursor, const std::string& name, gid_t group) {
  TRY(const FileDescriptor file, open_below(cursor.directory(), name, O_PATH));
  TRY(const bool is_directory, give_to_group(file, name, group));
  return is_directory ? cursor.down(name) : Result<>();
}

}  // namespace

Result<> apply_fs_group(const std::string& directory, gid_t group) {
  const FileDescriptor top(open(directory.c_str(), O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC));
  struct stat status{};
  if (!top || fstat(top.get(), &status) != 0) return fail_errno("{}", directory);
  if (belongs_to(status, group)) return {};
  // After an interruption, the earlier group must not find the tree complete either.
  if (chmod(path_of(top).c_str(), status.st_mode & ALLPERMS & ~S_ISGID) != 0 && errno != EPERM)
    return fail_errno("chmod of {}", directory);
  TRY(TreeCursor cursor, TreeCursor::open(top, "."));
  for (;;) {
    TRY(const std::optional<std::string> name, cursor.next());
    if (name) {
      Result<> given = give_entry_to_group(cursor, *name, group);
      if (!given && !is_gone(given.error()) && given.error().code() != EXDEV) return given;
    } else if (!cursor.at_root()) {
      TRY_VOID(cursor.up());
    } else {
      TRY_VOID(give_to_group(top, directory, group));
      return {};
    }
  }
}

}  // namespace corral::csi
