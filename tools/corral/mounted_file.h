/// Finds the Corral mount and the inode of a file, for commands that ask the mount process about it.
#pragma once

#include <cstdint>
#include <string>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "tools/corral/mounts.h"

namespace corral {

/// A file on a Corral mount. The descriptor keeps its inode known to the kernel and the mount.
struct MountedFile {
  FileDescriptor reference;
  CorralMount mount;
  std::uint64_t inode;
  std::string path;
};

/// Follows symbolic links. Fails with EINVAL for a file on another filesystem.
Result<MountedFile> find_mounted_file(const std::string& path);

}  // namespace corral
