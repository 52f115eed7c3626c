/// Finds the systemd unit and the container of a process, from the names that their managers give to cgroups.
#pragma once

#include <filesystem>
#include <string>

namespace corral {

/// Both may be empty.
struct ProcessOwner {
  std::string unit;       ///< "backup.service"
  std::string container;  ///< "docker 3f4e1a2b9c0d", "lxc 100"
};

/// For a path in the hierarchy, such as "/system.slice/backup.service".
ProcessOwner owner_of_cgroup(const std::filesystem::path& cgroup);
/// For a process's directory in /proc. The read may wait while another process changes the cgroups.
ProcessOwner owner_of_process(const std::filesystem::path& process);

}  // namespace corral
