/// Finds the processes that keep a filesystem busy. After umount -l the filesystem is in none of their mount tables,
/// but it still holds its block device.
#pragma once

#include <string>
#include <vector>

#include <sys/types.h>

#include "base/process/process_scan.h"

namespace corral {

/// Returns the processes that have their working directory, root, executable, an open file or a mapping on
/// the filesystem with this st_dev, or that have it mounted in their namespace.
std::vector<NamedProcess> processes_on_filesystem(dev_t device);

/// Returns the processes that use the mount on this directory. It only compares paths, so the mount may hang.
std::vector<NamedProcess> processes_below(const std::string& directory);

}  // namespace corral
