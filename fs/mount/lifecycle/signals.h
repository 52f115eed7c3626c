/// SIGTERM and SIGINT unmount, and files that are still open then give errors. Before the mount is usable, they cancel
/// it, and the node leaves the cluster in order. SIGUSR1 writes the counters to the log.
#pragma once

#include "fs/mount/lifecycle/mount_parts.h"

namespace corral {

Result<> watch_signals(MountParts& mount);

}  // namespace corral
