/// Finds the mounts and processes through which this host can reach a claim, and takes their access away.
///
/// Access is revoked by mounting a *cover*, an empty read-only tmpfs, on each of the host's mounts of the claim, and by
/// killing the processes that have got past that point. Unmounting would not do: kubelet restarts a container without
/// calling the driver, and the container would write to the host's disk. Nor would a read-only remount, which fails
/// while a file is open for writing. The cover of a file is an empty file on such a tmpfs.
///
/// Nothing here sends a request to the volume, so all of it works between two incarnations.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/log.h"
#include "base/mount_table.h"
#include "base/process/victims.h"
#include "base/result.h"
#include "deploy/csi/evictions.h"

namespace corral::csi {

/// A directory of a filesystem, with all that is below it.
struct Subtree {
  dev_t device = 0;
  std::string root;  ///< the path from the filesystem's root; empty for the whole filesystem

  bool contains(const MountEntry& mount) const;
};

enum class Cover {
  none,
  fenced,  ///< the node has lost the claim's lock, and may get it back
  moved,   ///< another node has had the claim since, has deleted it, or has evicted the pod
  dead,    ///< it replaces a mount whose process has exited
};
/// Which cover this mount is.
Cover cover_of(const MountEntry& mount);
/// The topmost mount on the directory that is no cover.
std::optional<MountEntry> mount_under_covers(const std::string& directory);

struct ClaimMount {
  MountEntry mount;
  MountEntry top;  ///< the topmost mount on its directory: itself or a cover
};
/// The targets and kubelet's subPath mounts in this mount table, except those from which the claim has moved away.
std::vector<ClaimMount> mounts_of(const Subtree& claim, const std::vector<MountEntry>& table = read_mount_table());

/// The containers that have mounted the subtree.
Victims containers_using(const Subtree& claim);
/// Whether the host or a container has mounted it.
bool is_in_use(const Subtree& claim, const std::vector<MountEntry>& table = read_mount_table());

/// Returns when no pod can reach the claim any more. `cover` says why.
Result<> revoke_access(const Subtree& claim, Cover cover, const Logger& log);
/// Undoes that after a rejoin, except for the evicted pods, which lose the claim for good.
Result<> restore_access(const Subtree& claim, const Evictions::Pods& evicted);
/// Detaches the mounts on the directory, and leaves a cover in their place. Returns false if the path leads to no
/// mount.
Result<bool> replace_with_cover(const std::string& directory, Cover cover);
/// Kills the containers that have mounted the subtree, so that kubelet starts them again.
void restart_containers(const Subtree& subtree);
/// Removes the covers on the directory. Containers that were started on them are killed, so that they start again.
Result<> uncover(const std::string& directory);

}  // namespace corral::csi
