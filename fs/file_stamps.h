/// Stamps, by which a node that was lost knows afterwards that no other node has used a file meanwhile.
///
/// Times cannot tell: a node that overwrites a file and dies may never have committed them. So a node that wants to go
/// on with a file puts a random number into the dinode. Before any node changes the file's contents, or lets a process
/// have a lock on it, it puts its own number there, or 0, and commits that. A file without a stamp costs nothing.
///
/// Programs that know no stamps leave them alone. But they change the ctime without its copy beside the stamp
/// (ondisk/dinode_times.h), and that makes the stamp void.
///
/// Every change of a file for which this node has a stamp (Inode::stamp) is stable before it is answered. So nothing of
/// it is lost with the node's life.
#pragma once

#include "base/result.h"
#include "base/task.h"
#include "fs/inode.h"
#include "ondisk/dinode_times.h"

namespace corral {

inline bool has_own_stamp(const LockedInode& inode) {
  return stamp_of(inode.dinode()) == inode.inode().stamp;
}

/// Makes has_own_stamp() true, stably. With the inode exclusive, and the right to change the volume.
Task<Result<>> put_own_stamp(Volume& volume, const LockedInode& inode);

}  // namespace corral
