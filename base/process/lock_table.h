/// The file locks that the kernel keeps, from /proc/locks. It lists only those of this PID namespace.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include <sys/types.h>

namespace corral {

struct LockEntry {
  std::string type;   ///< FLOCK, POSIX, OFDLCK or LEASE
  pid_t process = 0;  ///< has taken the lock, and may have exited; -1 for OFDLCK
  dev_t device = 0;
  std::uint64_t inode = 0;
};

/// Leaves out the requests that wait for a lock. This touches no filesystem but /proc.
std::vector<LockEntry> read_lock_table();
/// The locks that a process has through one descriptor, from its file in /proc/PID/fdinfo.
std::vector<LockEntry> read_descriptor_locks(const std::string& fdinfo);

}  // namespace corral
