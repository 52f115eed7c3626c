/// Link count updates for unlink and rename.
#pragma once

#include "base/clock.h"
#include "fs/core/inode.h"

namespace corral {

/// True if the inode's flags forbid unlinking it.
bool is_protected(const LockedInode& inode);

/// A directory has only one name, besides its own ".".
bool has_one_name(const LockedInode& inode);

/// Drops one link, and returns true if it was the last.
bool drop_link(Transaction& transaction, const LockedInode& inode, WallTime time);

}  // namespace corral
