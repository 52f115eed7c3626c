/// Gives the scanner of /proc (base/process/process_scan.h) to the Proxmox VE plugin and the Pacemaker agent. These
/// options of mount.corral are internal. A guard of an older plugin may still be running, so they can only be extended.
///
///   --kill-loop-users NAME BACKING [FILE MAJOR:MINOR]
///       Calls kill_loop_users() (loop_users.h), and prints a line with each PID.
///   --list-users DIRECTORY
///       Prints a line with the PID of each process that uses the mount on the directory.
///   --list-open-files
///       Prints four fields for each open file that has a path: the PID, the command name, the MAJOR:MINOR of its mount
///       (empty unless the process's mount table has that mount) and the path. Each field ends with a NUL.
#pragma once

#include <optional>
#include <span>
#include <string>

namespace corral {

/// Returns the exit status, or nothing if the arguments are none of these commands.
std::optional<int> run_scan_command(std::span<const std::string> arguments);

}  // namespace corral
