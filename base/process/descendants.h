/// Signals process trees. With PR_SET_CHILD_SUBREAPER, orphans are reparented to this process, so none can escape by
/// daemonising. When this process has no child left, all have exited.
#pragma once

#include <vector>

#include <sys/types.h>

namespace corral {

/// Signals every descendant, parents first, except that child's subtree. It waits for no process, because a guard
/// must keep its deadline while the mount hangs.
void signal_descendants(int signal, pid_t spared = 0);

/// Whether it is this process, a Corral mount process or the supervisor of one. A script that has started
/// `mount.corral -f` may be among the processes that are killed.
bool serves_a_mount(pid_t pid);

/// Kills these processes and their descendants, except Corral mounts and theirs. A process that was orphaned earlier is
/// not found.
void kill_with_descendants(std::vector<pid_t> roots);

}  // namespace corral
