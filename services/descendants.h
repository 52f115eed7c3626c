/// The processes that descend from this one. With PR_SET_CHILD_SUBREAPER also those whose parents have ended, so that
/// none can get away by going into the background: when this process has no child any more, all have ended.
#pragma once

#include <vector>

#include <sys/types.h>

namespace corral {

/// Sends the signal to each but that child and what descends from it; to parents before their children.
void signal_descendants(int signal, pid_t spared = 0);

/// Kills these other processes and what descends from them, but for this process and its own descendants. A process
/// whose parent has ended before is no descendant any more.
void kill_with_descendants(std::vector<pid_t> roots);

}  // namespace corral
