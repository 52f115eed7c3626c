/// How the FUSE server and the kernel work together on one mount. fs/mount/options/front_settings.h chooses the values.
#pragma once

#include <cstdint>

namespace corral {

/// The maximum size of a WRITE payload or READ reply.
inline constexpr std::uint32_t kMaxFuseTransferBytes = 1 << 20;

struct FrontSettings {
  /// The kernel coalesces small writes. This saves requests, but the kernel then owns i_size and the timestamps, each
  /// changed file costs a SETATTR, and ENOSPC is reported only at writeback.
  bool writeback_cache = false;
  /// strictatime: the first read after each open must reach the server to update atime, however large the file is.
  bool drop_pages_at_open = false;
  bool directory_atime = true;  ///< false: nodiratime
  bool acl = true;
  /// SELinux is enabled, so files may have labels. Without SELinux, `ls -l` still asks for the label of every file
  /// unless it gets EOPNOTSUPP.
  bool selinux = true;
  bool synchronous = false;        ///< the mount option sync, see requests/durability.h
  bool synchronous_names = false;  ///< dirsync
  /// The host has a default request timeout (sysctl fs.fuse.default_request_timeout), after which the kernel aborts the
  /// whole connection. A process may wait longer for a lock, so the server asks for the maximum timeout.
  bool outlasts_request_timeout = false;
  /// coherence=strict: every handle on a cluster mount bypasses the page cache.
  bool strict = false;
  bool follows_client = false;  ///< see client_follower.h
  bool files_survive = false;   ///< onloss=wait, see surviving_files.h
  bool tracks_writers = false;  ///< requests come from real processes, whose jobs are recorded (lost_writers.h)
  /// The kernel's trial (kernel_assumptions.h) may turn these off.
  bool grants_leases = true;
  bool trusts_version = true;  ///< for CacheContext::recent_kernel
  bool copies_ranges = true;
  bool notification_locks = true;  ///< see CacheContext
  /// It may turn one of these on.
  bool zeroes_appends = false;  ///< see fs/fuse/cache/zeroed_appends.h
  bool locks_eof_page = false;  ///< see CacheContext
  /// The limit on background requests in flight (readahead, asynchronous O_DIRECT). Each may hold a large buffer.
  std::uint16_t background_requests = 64;
};

}  // namespace corral
