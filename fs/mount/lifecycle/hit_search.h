/// Finds the jobs that this mount's record of losses, its file locks and /proc show to be hit.
#pragma once

#include <vector>

#include "fs/mount/lifecycle/mount_parts.h"
#include "fs/mount/users/lock_holders.h"

namespace corral {

Task<LockHolders> find_holders(MountParts& mount, std::vector<BlockNo> files);

/// The jobs that hold locks on the `locked` files. With lostwriters=kill, also the recorded losers, and the jobs that
/// have the `written` files open for writing.
Task<std::vector<Hit>> find_hits(MountParts& mount, std::vector<BlockNo> locked, std::vector<BlockNo> written);

}  // namespace corral
