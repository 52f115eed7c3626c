#include "fs/fuse/kernel/protocol.h"

#include <array>

namespace corral::protocol {

namespace {
constexpr std::array<const char*, kOpcodes> make_names() {
  std::array<const char*, kOpcodes> names{};
  names[FUSE_LOOKUP] = "LOOKUP";
  names[FUSE_FORGET] = "FORGET";
  names[FUSE_GETATTR] = "GETATTR";
  names[FUSE_SETATTR] = "SETATTR";
  names[FUSE_READLINK] = "READLINK";
  names[FUSE_SYMLINK] = "SYMLINK";
  names[FUSE_MKNOD] = "MKNOD";
  names[FUSE_MKDIR] = "MKDIR";
  names[FUSE_UNLINK] = "UNLINK";
  names[FUSE_RMDIR] = "RMDIR";
  names[FUSE_RENAME] = "RENAME";
  names[FUSE_LINK] = "LINK";
  names[FUSE_OPEN] = "OPEN";
  names[FUSE_READ] = "READ";
  names[FUSE_WRITE] = "WRITE";
  names[FUSE_STATFS] = "STATFS";
  names[FUSE_RELEASE] = "RELEASE";
  names[FUSE_FSYNC] = "FSYNC";
  names[FUSE_SETXATTR] = "SETXATTR";
  names[FUSE_GETXATTR] = "GETXATTR";
  names[FUSE_LISTXATTR] = "LISTXATTR";
  names[FUSE_REMOVEXATTR] = "REMOVEXATTR";
  names[FUSE_FLUSH] = "FLUSH";
  names[FUSE_INIT] = "INIT";
  names[FUSE_OPENDIR] = "OPENDIR";
  names[FUSE_READDIR] = "READDIR";
  names[FUSE_RELEASEDIR] = "RELEASEDIR";
  names[FUSE_FSYNCDIR] = "FSYNCDIR";
  names[FUSE_GETLK] = "GETLK";
  names[FUSE_SETLK] = "SETLK";
  names[FUSE_SETLKW] = "SETLKW";
  names[FUSE_ACCESS] = "ACCESS";
  names[FUSE_CREATE] = "CREATE";
  names[FUSE_INTERRUPT] = "INTERRUPT";
  names[FUSE_BMAP] = "BMAP";
  names[FUSE_DESTROY] = "DESTROY";
  names[FUSE_IOCTL] = "IOCTL";
  names[FUSE_POLL] = "POLL";
  names[FUSE_BATCH_FORGET] = "BATCH_FORGET";
  names[FUSE_FALLOCATE] = "FALLOCATE";
  names[FUSE_READDIRPLUS] = "READDIRPLUS";
  names[FUSE_RENAME2] = "RENAME2";
  names[FUSE_LSEEK] = "LSEEK";
  names[FUSE_COPY_FILE_RANGE] = "COPY_FILE_RANGE";
  names[FUSE_SYNCFS] = "SYNCFS";
  names[kTmpfile] = "TMPFILE";
  names[kStatx] = "STATX";
  names[kCopyFileRange64] = "COPY_FILE_RANGE_64";
  return names;
}
constexpr std::array<const char*, kOpcodes> kNames = make_names();
}  // namespace

const char* opcode_name(std::uint32_t opcode) {
  return opcode < kOpcodes ? kNames[opcode] : nullptr;
}

}  // namespace corral::protocol
