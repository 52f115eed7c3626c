/// Sets a dinode's timestamps, each of which has a seconds and a nanoseconds field.
#pragma once

#include <cstdint>

#include "base/clock.h"
#include "base/ondisk/layout.h"

namespace corral::ondisk {

inline void set_atime(Dinode& dinode, WallTime time) {
  dinode.atime = static_cast<std::uint64_t>(time.seconds);
  dinode.atime_nanoseconds = time.nanoseconds;
}

inline void set_mtime(Dinode& dinode, WallTime time) {
  dinode.mtime = static_cast<std::uint64_t>(time.seconds);
  dinode.mtime_nanoseconds = time.nanoseconds;
}

/// Returns 0 if the dinode has no stamp, or if other software has invalidated it by changing the ctime without its
/// copy.
inline std::uint64_t stamp_of(const Dinode& dinode) {
  const bool valid = dinode.stamped_ctime.value() == dinode.ctime.value() &&
                     dinode.stamped_ctime_nanoseconds.value() == dinode.ctime_nanoseconds.value();
  return valid ? dinode.stamp.value() : 0;
}

inline void set_ctime(Dinode& dinode, WallTime time) {
  if (stamp_of(dinode) != 0) {
    dinode.stamped_ctime = static_cast<std::uint64_t>(time.seconds);
    dinode.stamped_ctime_nanoseconds = time.nanoseconds;
  }
  dinode.ctime = static_cast<std::uint64_t>(time.seconds);
  dinode.ctime_nanoseconds = time.nanoseconds;
}

/// Initialises the timestamps of a new inode.
inline void set_all_times(Dinode& dinode, WallTime time) {
  set_atime(dinode, time);
  set_mtime(dinode, time);
  set_ctime(dinode, time);
}

}  // namespace corral::ondisk
