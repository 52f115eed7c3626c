/// Unmounting with a deadline, and which processes are in the way.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <utility>

#include "base/clock.h"
#include "base/file_descriptor.h"
#include "base/result.h"
#include "tools/corral/mounts.h"

namespace corral {

/// Unmounts what is mounted at the directory, in order. EBUSY with the processes that use it, as far as they can be
/// seen; ETIMEDOUT: the kernel or the mount's process has not answered within the limit, and the unmounting goes on.
Result<> unmount_within(const std::string& directory, Duration limit);

/// What keeps a node in the cluster. It is recorded before the unmount, after which any new mount on this host may get
/// the same device number.
struct MountHolders {
  explicit MountHolders(const CorralMount& mount);
  FileDescriptor process;  ///< a pidfd of the mount process; none if it does not reply
  /// The ID and the directory of each mount of the filesystem, in all mount namespaces.
  std::set<std::pair<std::uint64_t, std::string>> mounts;
};

/// After unmounting: waits for the end of the mount's process, for only then has the node left. EBUSY with the
/// other places where it is mounted, or with the processes that have it in a mount namespace of their own, as
/// containers do; ETIMEDOUT.
Result<> wait_for_end(const MountHolders& holders, const CorralMount& mount, Duration limit);

/// After umount(2): returns when the volume is written, or when something other than its mount process keeps it
/// mounted. Like umount(2), it has no time limit. It fails if the process dies meanwhile, or cannot be asked.
Result<> await_unmount(dev_t mount);

/// Unmounts whatever it takes, for a host that shuts down. Waits up to `limit` for the users of the mount to go, then
/// has the mount's process detach it, write everything and leave the cluster, and waits up to `limit` for that.
/// Processes that still have files open get errors from then on.
Result<> unmount_by_force(const MountHolders& holders, const CorralMount& mount, Duration limit);

}  // namespace corral
