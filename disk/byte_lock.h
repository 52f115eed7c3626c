/// Locks on bytes of a file, by which processes of one host learn of each other (file_life_locks.h,
/// host_share_locks.h).
#pragma once

#include <cstdint>

#include <fcntl.h>

namespace corral {

/// What fcntl(2) wants to be told of a lock on `count` bytes of a file, 0: all to its end. They may lie behind the end,
/// and are locked for no read and no write.
inline struct flock lock_on_bytes(short type, std::uint64_t first, std::uint64_t count = 1) {
  struct flock lock{};
  lock.l_type = type;
  lock.l_whence = SEEK_SET;
  lock.l_start = static_cast<off_t>(first);
  lock.l_len = static_cast<off_t>(count);
  return lock;
}

}  // namespace corral
