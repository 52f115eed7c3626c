#include "fs/core/operations/types.h"

#include <sys/stat.h>

#include "fs/core/names/symlink_target.h"

namespace corral {

namespace {
WallTime wall_time(std::uint64_t seconds, std::uint32_t nanoseconds) {
  return {static_cast<std::int64_t>(seconds), nanoseconds};
}
}  // namespace

Attributes attributes_of(const ondisk::Dinode& dinode, const ondisk::Geometry& geometry) {
  Attributes attributes;
  attributes.inode = BlockNo(dinode.num.addr);
  attributes.generation = dinode.num.formal_ino;
  attributes.mode = dinode.mode;
  attributes.nlink = dinode.nlink;
  attributes.uid = dinode.uid;
  attributes.gid = dinode.gid;
  attributes.device_major = dinode.major;
  attributes.device_minor = dinode.minor;
  attributes.size_bytes = S_ISLNK(dinode.mode) ? target_bytes(dinode) : std::uint64_t{dinode.size};
  attributes.blocks_512 = dinode.blocks << (geometry.block_shift() - 9);
  attributes.atime = wall_time(dinode.atime, dinode.atime_nanoseconds);
  attributes.mtime = wall_time(dinode.mtime, dinode.mtime_nanoseconds);
  attributes.ctime = wall_time(dinode.ctime, dinode.ctime_nanoseconds);
  attributes.flags = dinode.flags;
  if (S_ISDIR(dinode.mode)) attributes.entries = dinode.entries;
  return attributes;
}

}  // namespace corral
