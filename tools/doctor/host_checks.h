/// What a node needs of its host: kernel, FUSE, io_uring, the mount helper, a clock, a name, hooks.
#pragma once

#include <string>
#include <string_view>
#include <utility>

#include "tools/doctor/finding.h"

namespace corral::doctor {

/// Where things stand on the host; other folders in tests.
struct HostFolders {
  std::string proc = "/proc";
  std::string sys = "/sys";
  std::string dev = "/dev";
  std::string helper = "/sbin/mount.corral";
  std::string hooks{};  ///< of events
};

/// Major and minor number of a kernel's release such as "6.1.0-13-amd64"; 0 and 0 where it is none.
std::pair<unsigned, unsigned> parse_release(std::string_view release);

void check_kernel(const HostFolders& folders, Findings& findings);
/// Tries what a cluster mount assumes about FUSE.
void check_kernel_behaviour(Findings& findings);
void check_fuse(const HostFolders& folders, Findings& findings);
/// Sysctls by which the kernel ends whole mounts when one request waits for long.
void check_request_timeouts(const HostFolders& folders, Findings& findings);
void check_helper(const HostFolders& folders, Findings& findings);
/// Whether a ring can be made, and what forbids it: disks are served without, but slower.
void check_io_uring(const HostFolders& folders, Findings& findings);
/// Reports a problem, and returns false, if a mount would refuse to run the program (base/process/trusted_program.h).
bool check_trusted(const char* check, const std::string& program, const char* consequence, Findings& findings);
void check_tiebreaker(Findings& findings);
/// Files of the folder of events that are not run, or that others than root can change.
void check_hooks(const HostFolders& folders, Findings& findings);
/// Whether a time service keeps the clock right (adjtimex). Corral's membership uses no wall clock; times of files do.
void check_clock(Findings& findings);
/// The host's name must be one that a slot can carry.
void check_host_name(Findings& findings);

}  // namespace corral::doctor
