/// Byte-range locks that processes on one host use to detect each other (file_life_locks.h, host_share_locks.h).
#pragma once

#include <cstdint>

#include <fcntl.h>

namespace corral {

/// Builds the fcntl(2) argument for a lock on `count` bytes, or up to EOF for 0. The range may be past EOF. The lock is
/// advisory and blocks no I/O.
inline struct flock lock_on_bytes(short type, std::uint64_t first, std::uint64_t count = 1) {
  struct flock lock{};
  lock.l_type = type;
  lock.l_whence = SEEK_SET;
  lock.l_start = static_cast<off_t>(first);
  lock.l_len = static_cast<off_t>(count);
  return lock;
}

}  // namespace corral
