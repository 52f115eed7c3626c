/// File operations relative to an open directory. The driver reaches everything on a volume in this way, one path
/// component at a time. It therefore follows no symlink, and never writes below a mount point that is not mounted.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include <sys/types.h>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral::csi {

/// Opens a path below `directory`. It fails at a symlink (ELOOP) or a mount point (EXDEV) on the way,
/// and with ESTALE if the file does not lie below `directory` any more.
Result<FileDescriptor> open_below(const FileDescriptor& directory, const std::string& path, int flags, mode_t mode = 0);
Result<FileDescriptor> open_directory(const FileDescriptor& directory, const std::string& path);
/// Opens the subdirectory, and creates it with mode 0700 if it is missing.
Result<FileDescriptor> make_directory(const FileDescriptor& directory, const std::string& name);

/// A path that leads to the open file, whatever has happened to its name.
std::string path_of(const FileDescriptor& file);

Result<std::string> read_all(const FileDescriptor& file);
Result<> write_at(const FileDescriptor& file, std::string_view bytes, off_t offset);
Result<> sync_file(const FileDescriptor& file);
/// Replaces the file atomically and durably. The caller excludes other writers of the same name.
Result<> replace_file(const FileDescriptor& directory, const std::string& name, std::string_view contents, mode_t mode);
/// Renames a file or directory, and syncs its new directory.
Result<> move_durably(const FileDescriptor& from, const std::string& name, const FileDescriptor& to,
                      const std::string& new_name);

struct Usage {
  std::uint64_t bytes = 0;
  std::uint64_t inodes = 0;
};
/// What counts against the directory's quota.
Result<Usage> usage_of(const FileDescriptor& directory);

/// Whether the error says that a name, or the file that it led to, is gone.
inline bool is_gone(const Error& error) {
  return error.code() == ENOENT || error.code() == ESTALE;
}

}  // namespace corral::csi
