/// Checks for host settings that act on the mount process's opens of its own files (docs/guide/hosts.md).
#pragma once

#include <string>

#include "tools/doctor/finding.h"

namespace corral::doctor {

/// Warns of each process whose fanotify marks let it delay such an open. `proc` is the path of /proc.
void check_on_access_scanners(const std::string& proc, Findings& findings);

/// Reports an IMA policy. `sys` is the path of /sys.
void check_ima(const std::string& proc, const std::string& sys, Findings& findings);

/// Warns if this process, and so a mount that starts beside it, may not open files by handle.
void check_open_by_handle(Findings& findings);

}  // namespace corral::doctor
