/// Kills the container on a loop device, for the Proxmox VE plugin. The kernel has such a disk open and no process has,
/// so lockholders=kill does not find the container.
#pragma once

#include <optional>
#include <set>
#include <string>

#include <sys/types.h>

namespace corral {

struct LoopDisk {
  std::string name;     ///< such as "loop0"
  std::string backing;  ///< as sysfs shows it
  struct Image {
    std::string file;
    std::string mount;  ///< the device number of its Corral mount, as MAJOR:MINOR
  };
  /// If it is given, a device on another mount's file of that name is spared.
  std::optional<Image> image;
};

/// Kills the containers that have the device's filesystem mounted, and any other process that uses that filesystem.
/// Returns the processes that it has found. They may wait for their disk until the rejoin, but run no more code.
std::set<pid_t> kill_loop_users(const LoopDisk& disk);

}  // namespace corral
