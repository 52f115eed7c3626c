/// Taking a GFS2 volume into our care, and giving it back: adding and removing the cluster area, keeping every file.
///
/// The area's file is added and removed in one transaction, and the superblock's lock protocol changes in one sector;
/// in between the volume is a sound lock_dlm volume with a file more, which the kernel and fsck.gfs2 do not mind. So a
/// cut at any moment (followed by a replay of journal 0, as every mount and the next such command make it) leaves
/// nothing half done, and the same command can be given again.
#pragma once

#include <string>

#include "base/async/task.h"
#include "base/disk/device.h"
#include "base/log.h"
#include "base/result.h"
#include "dlm/cluster/area/area.h"

namespace corral {

/// What adopting and releasing work with.
struct AdoptionContext {
  Executor& executor;
  Device& device;
  WallTime now;
  Logger log;
  bool is_copy = false;  ///< the cluster area is that of the disk of which this one is a copy
};

/// Adds a cluster area with `header` to a volume of any lock protocol that is not in use, and sets lock_corral; an area
/// that is there already is kept, but for the cluster's identity where it is a copy. EBUSY: a journal is dirty; EEXIST:
/// it is ours already; EINVAL: the volume has no lock table (CLUSTER:NAME) and `lock_table` is empty; ENOSPC.
Task<Result<>> adopt_volume(AdoptionContext context, cluster::Header header, std::string lock_table);

/// Sets `lock_protocol` (lock_dlm or lock_nolock) and removes the cluster area, of a volume that is not in use. EBUSY:
/// a journal is dirty; EINVAL: the volume has no cluster area and is not ours.
Task<Result<>> release_volume(AdoptionContext context, std::string lock_protocol);

}  // namespace corral
