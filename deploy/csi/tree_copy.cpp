#include "deploy/csi/tree_copy.h"

#include <algorithm>
#include <array>
#include <climits>
#include <cstring>
#include <map>

#include <fcntl.h>
#include <linux/limits.h>
#include <sys/stat.h>
#include <sys/xattr.h>

#include "deploy/csi/files.h"
#include "deploy/csi/status.h"
#include "deploy/csi/tree_cursor.h"

namespace corral::csi {

namespace {

constexpr std::size_t kCopyBytes = 1 << 20;

/// The bytes of a struct file_handle. Unlike a path, a handle reaches a file at any depth.
Result<std::string> handle_of(const FileDescriptor& file) {
  alignas(file_handle) std::array<char, sizeof(file_handle) + MAX_HANDLE_SZ> bytes{};
  auto* handle = reinterpret_cast<file_handle*>(bytes.data());
  handle->handle_bytes = MAX_HANDLE_SZ;
  int mount_id = 0;
  if (name_to_handle_at(file.get(), "", handle, &mount_id, AT_EMPTY_PATH) != 0) return fail_errno("name_to_handle_at");
  return std::string(bytes.data(), sizeof(file_handle) + handle->handle_bytes);
}

Result<> link_by_handle(const std::string& handle, const FileDescriptor& directory, const std::string& name) {
  alignas(file_handle) std::array<char, sizeof(file_handle) + MAX_HANDLE_SZ> bytes{};
  handle.copy(bytes.data(), bytes.size());
  const FileDescriptor file(
      open_by_handle_at(directory.get(), reinterpret_cast<file_handle*>(bytes.data()), O_PATH | O_CLOEXEC));
  if (!file || linkat(file.get(), "", directory.get(), name.c_str(), AT_EMPTY_PATH) != 0) return fail_errno("link");
  return {};
}

class TreeCopy {
 public:
  TreeCopy(TreeCursor from, TreeCursor to) : from_(std::move(from)), to_(std::move(to)) {}

  Result<> run() {
    for (;;) {
      TRY(const std::optional<std::string> name, from_.next());
      if (name) {
        if (const Result<> copied = copy_entry(*name); !copied) return std::unexpected(copied.error().within(*name));
        continue;
      }
      // A directory gets its attributes last. Its entries would change its times and inherit its default ACL.
      TRY_VOID(copy_directory_attributes());
      if (from_.at_root()) return {};
      for (TreeCursor* cursor : {&from_, &to_})
        if (const auto left = cursor->up(); !left) return std::unexpected(left.error());
    }
  }

 private:
  Result<> copy_entry(const std::string& name) {
    // O_PATH opens no FIFO or device.
    TRY(const FileDescriptor source, open_below(from_.directory(), name, O_PATH));
    struct stat status{};
    if (fstat(source.get(), &status) != 0) return fail_errno("stat");
    if (S_ISDIR(status.st_mode)) return enter(name);
    if (status.st_nlink < 2) return copy_file(source, status, name);
    if (const auto copy = linked_.find(status.st_ino); copy != linked_.end())
      return link_by_handle(copy->second, to_.directory(), name);
    TRY_VOID(copy_file(source, status, name));
    TRY(const FileDescriptor copy, open_below(to_.directory(), name, O_PATH));
    TRY(std::string handle, handle_of(copy));
    linked_.emplace(status.st_ino, std::move(handle));
    return {};
  }

  Result<> enter(const std::string& name) {
    TRY_VOID(from_.down(name));
    if (mkdirat(to_.directory().get(), name.c_str(), 0700) != 0) return fail_errno("mkdir");
    return to_.down(name);
  }

  Result<> copy_file(const FileDescriptor& source, const struct stat& status, const std::string& name) {
    const int directory = to_.directory().get();
    if (S_ISREG(status.st_mode)) {
      const FileDescriptor reading(open(path_of(source).c_str(), O_RDONLY | O_NOATIME | O_NONBLOCK | O_CLOEXEC));
      if (!reading) return fail_errno("open");
      TRY(const FileDescriptor copy, open_below(to_.directory(), name, O_WRONLY | O_CREAT | O_EXCL, 0600));
      TRY_VOID(copy_data(reading, copy, status.st_size));
      return copy_attributes(reading, copy, status);
    }
    if (S_ISLNK(status.st_mode)) {
      std::array<char, PATH_MAX + 1> target{};
      if (readlinkat(source.get(), "", target.data(), PATH_MAX) < 0) return fail_errno("readlink");
      if (symlinkat(target.data(), directory, name.c_str()) != 0) return fail_errno("symlink");
    } else if (mknodat(directory, name.c_str(), status.st_mode & S_IFMT, status.st_rdev) != 0) {
      return fail_errno("mknod");
    }
    const std::array<timespec, 2> times{status.st_atim, status.st_mtim};
    if (fchownat(directory, name.c_str(), status.st_uid, status.st_gid, AT_SYMLINK_NOFOLLOW) != 0 ||
        (!S_ISLNK(status.st_mode) && fchmodat(directory, name.c_str(), status.st_mode & ALLPERMS, 0) != 0) ||
        utimensat(directory, name.c_str(), times.data(), AT_SYMLINK_NOFOLLOW) != 0)
      return fail_errno("setting the attributes");
    return {};
  }

  Result<> copy_data(const FileDescriptor& source, const FileDescriptor& copy, off_t size) {
    for (off_t at = 0; at < size;) {
      at = lseek(source.get(), at, SEEK_DATA);
      const off_t hole = at < 0 ? -1 : lseek(source.get(), at, SEEK_HOLE);
      if (hole < 0 && errno == ENXIO) break;
      if (hole < 0) return fail_errno("lseek");
      for (const off_t end = std::min(hole, size); at < end;) {
        const ssize_t got = pread(source.get(), buffer_.data(), std::min<std::size_t>(kCopyBytes, end - at), at);
        if (got < 0) return fail_errno("read");
        if (got == 0) return fail(EIO, "read: the file ends before its size");
        TRY_VOID(write_at(copy, std::string_view(buffer_).substr(0, got), at));
        at += got;
      }
    }
    if (ftruncate(copy.get(), size) != 0) return fail_errno("truncate");
    return {};
  }

  Result<> copy_directory_attributes() {
    struct stat status{};
    if (fstat(from_.directory().get(), &status) != 0) return fail_errno("stat");
    return copy_attributes(from_.directory(), to_.directory(), status);
  }

  /// The owner comes first, because chown(2) clears the setuid bit and file capabilities.
  Result<> copy_attributes(const FileDescriptor& source, const FileDescriptor& copy, const struct stat& status) {
    if (fchown(copy.get(), status.st_uid, status.st_gid) != 0) return fail_errno("chown");
    const ssize_t listed = flistxattr(source.get(), buffer_.data(), XATTR_LIST_MAX);
    if (listed < 0) return fail_errno("listing the extended attributes");
    const std::string names = buffer_.substr(0, listed);
    for (const char* name = names.data(); name < names.data() + names.size(); name += std::strlen(name) + 1) {
      // SELinux gives all files of a FUSE mount the same label.
      if (std::string_view(name) == "security.selinux") continue;
      const ssize_t bytes = fgetxattr(source.get(), name, buffer_.data(), XATTR_SIZE_MAX);
      if (bytes < 0 || fsetxattr(copy.get(), name, buffer_.data(), bytes, 0) != 0)
        return fail_errno("copying the extended attribute {}", name);
    }
    const std::array<timespec, 2> times{status.st_atim, status.st_mtim};
    if (fchmod(copy.get(), status.st_mode & ALLPERMS) != 0 || futimens(copy.get(), times.data()) != 0)
      return fail_errno("setting the attributes");
    return {};
  }

  TreeCursor from_;
  TreeCursor to_;
  std::map<ino_t, std::string> linked_;  ///< for each file with several links, the handle of its copy
  std::string buffer_ = std::string(kCopyBytes, '\0');
};

}  // namespace

Result<> copy_tree(const FileDescriptor& from, const FileDescriptor& to, const std::string& name) {
  TRY(TreeCursor source, TreeCursor::open(from, name));
  TRY(TreeCursor copy, TreeCursor::open(to, name));
  return TreeCopy(std::move(source), std::move(copy)).run();
}

}  // namespace corral::csi
