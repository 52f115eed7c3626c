/// Finds the devices of `corral map` through which the kernel writes to a disk for other processes.
///
/// The locks by which a host's mounts share a disk (base/disk/host_share.h, base/disk/multipath/path_host.h) end with
/// their process, and its mapped devices do not. A free lock therefore proves that no mount writes only together with
/// this.
#pragma once

#include <filesystem>
#include <string>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/task.h"
#include "base/result.h"

namespace corral {

/// The names of the devices on the disk, its partitions or its logical volumes that are writable and not suspended,
/// except those whose UUID starts with `own_identity`. `disk` is its sysfs directory. Never blocks.
Result<std::vector<std::string>> mapped_writers(const std::filesystem::path& disk, const std::string& own_identity);

/// Fails the devices of dead processes. Returns EAGAIN if another process's device can still write to the disk: the
/// process is still exiting, or it ran in another PID namespace and its guard has not stopped the device.
Task<Result<>> stop_mapped_writers(EventLoop& loop, std::filesystem::path disk);

}  // namespace corral
