/// The argument and result types of filesystem operations.
#pragma once

#include <cstdint>

#include "base/clock.h"
#include "base/ondisk/geometry.h"
#include "base/ondisk/layout.h"
#include "base/strong.h"

namespace corral {

/// The calling process.
struct Caller {
  std::uint32_t uid = 0;
  std::uint32_t gid = 0;
  std::uint32_t pid = 0;
  std::uint32_t umask = 0;
};

/// stat(2), from the dinode.
struct Attributes {
  BlockNo inode;
  std::uint64_t generation = 0;  ///< the formal inode number, which detects block reuse (NFS handles)
  std::uint32_t mode = 0;
  std::uint32_t nlink = 0;
  std::uint32_t uid = 0;
  std::uint32_t gid = 0;
  std::uint32_t device_major = 0;
  std::uint32_t device_minor = 0;
  std::uint64_t size_bytes = 0;
  std::uint64_t blocks_512 = 0;
  WallTime atime;
  WallTime mtime;
  WallTime ctime;
  std::uint32_t flags = 0;    ///< di_flags
  std::uint32_t entries = 0;  ///< of a directory, with "." and ".."
};
Attributes attributes_of(const ondisk::Dinode& dinode, const ondisk::Geometry& geometry);

/// The result of a lookup-like operation.
struct Entry {
  Attributes attributes;
};

}  // namespace corral
