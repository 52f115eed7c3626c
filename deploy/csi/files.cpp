#include "deploy/csi/files.h"

#include <array>
#include <cstdint>
#include <cstdio>

#include <fcntl.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>

#include "deploy/csi/status.h"

namespace corral::csi {

Result<FileDescriptor> open_below(const FileDescriptor& directory, const std::string& path, int flags, mode_t mode) {
  open_how how{.flags = static_cast<std::uint64_t>(flags | O_NOFOLLOW | O_CLOEXEC),
               .mode = mode,
               .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS | RESOLVE_NO_XDEV};
  FileDescriptor file(static_cast<int>(syscall(SYS_openat2, directory.get(), path.c_str(), &how, sizeof(how))));
  if (file) return file;
  if (errno != EXDEV) return fail_errno("opening {}", path);
  // RESOLVE_BENEATH gives that error too if the file is moved away meanwhile (complete_walk() in fs/namei.c). Without
  // that flag only a mount point gives it.
  how = {.flags = O_PATH | O_NOFOLLOW | O_CLOEXEC, .mode = 0, .resolve = RESOLVE_NO_SYMLINKS | RESOLVE_NO_XDEV};
  const FileDescriptor again(static_cast<int>(syscall(SYS_openat2, directory.get(), path.c_str(), &how, sizeof(how))));
  if (again || errno != EXDEV) errno = ESTALE;
  return fail_errno("opening {}", path);
}

Result<FileDescriptor> open_directory(const FileDescriptor& directory, const std::string& path) {
  return open_below(directory, path, O_RDONLY | O_DIRECTORY | O_NOATIME);
}

Result<FileDescriptor> make_directory(const FileDescriptor& directory, const std::string& name) {
  if (mkdirat(directory.get(), name.c_str(), 0700) != 0 && errno != EEXIST) return fail_errno("creating {}", name);
  return open_directory(directory, name);
}

std::string path_of(const FileDescriptor& file) {
  return fmt::format("/proc/self/fd/{}", file.get());
}

Result<std::string> read_all(const FileDescriptor& file) {
  std::string contents;
  for (std::array<char, 65536> buffer{};;) {
    const ssize_t got = pread(file.get(), buffer.data(), buffer.size(), static_cast<off_t>(contents.size()));
    if (got < 0) return fail_errno("read");
    if (got == 0) return contents;
    contents.append(buffer.data(), got);
  }
}

Result<> write_at(const FileDescriptor& file, std::string_view bytes, off_t offset) {
  while (!bytes.empty()) {
    const ssize_t written = pwrite(file.get(), bytes.data(), bytes.size(), offset);
    if (written < 0) return fail_errno("write");
    bytes.remove_prefix(written);
    offset += written;
  }
  return {};
}

Result<> sync_file(const FileDescriptor& file) {
  if (fsync(file.get()) != 0) return fail_errno("fsync");
  return {};
}

Result<> replace_file(const FileDescriptor& directory, const std::string& name, std::string_view contents,
                      mode_t mode) {
  const std::string temporary = name + ".new";
  TRY(const FileDescriptor file, open_below(directory, temporary, O_WRONLY | O_CREAT | O_TRUNC, mode));
  TRY_VOID(write_at(file, contents, 0));
  TRY_VOID(sync_file(file));
  return move_durably(directory, temporary, directory, name);
}

Result<> move_durably(const FileDescriptor& from, const std::string& name, const FileDescriptor& to,
                      const std::string& new_name) {
  if (renameat(from.get(), name.c_str(), to.get(), new_name.c_str()) != 0)
    return fail_errno("putting {} in place", new_name);
  return sync_file(to);
}

Result<Usage> usage_of(const FileDescriptor& directory) {
  struct statvfs counters{};
  if (fstatvfs(directory.get(), &counters) != 0) return fail_errno("statfs");
  return Usage{(counters.f_blocks - counters.f_bfree) * counters.f_frsize, counters.f_files - counters.f_ffree};
}

}  // namespace corral::csi
