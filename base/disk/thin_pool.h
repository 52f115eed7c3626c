/// How a device says that its thin pool is full.
///
/// A write then fails with ENOSPC if it touches a block that has no space in the pool yet: SCSI sense 27/07
/// (base/disk/scsi/scsi.h), or a hole of an image file on a full filesystem. Other writes may still succeed, and the
/// refused write can be repeated later. docs/internals/DISKS.md describes how the filesystem continues.
#pragma once

#include "base/clock.h"
#include "base/result.h"

namespace corral {

template <class T>
bool is_pool_full(const Result<T>& result) {
  return !result && result.error().code() == ENOSPC && result.error().kind() == ErrorKind::device;
}

inline std::unexpected<Error> fail_pool_full(const std::string& device) {
  return fail_device(ENOSPC, "{}: the thin pool is full: enlarge it, or delete files and run corral trim", device);
}

/// A device does not announce new space, so refused writes are repeated at this interval.
inline constexpr Duration kPoolRetryInterval = std::chrono::seconds(1);

}  // namespace corral
