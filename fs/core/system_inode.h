/// Reading the volume's own files (rindex, statfs, quota, ...), which are known by reference from the mount on.
#pragma once

#include <functional>
#include <span>

#include "base/async/task.h"
#include "base/result.h"
#include "fs/core/data/metadata_tree.h"
#include "fs/core/inode.h"
#include "fs/core/volume.h"

namespace corral {

/// Takes the inode's glock and reads its dinode; a corrupt error if the block holds something else.
Task<Result<LockedInode>> lock_system_inode(Volume& volume, InodeRef inode, GlockMode mode);

/// Whether this node can have the glock, shared, within some seconds. It cannot where a node has it that died: until
/// that is recovered, which an operator may have to see to.
Task<bool> is_to_be_had(Executor& executor, Glock& glock);

/// Reads the file from its start, past the block cache and in large pieces; for contents that do not change meanwhile.
/// `sink` gets them in order, each piece but the last a multiple of the block size, and with its address; its error
/// ends the reading. A hole is a corrupt error.
using SystemFileSink = std::function<Result<>(std::span<const std::byte>, BlockNo)>;
Task<Result<>> read_system_file(Volume& volume, MetadataTree& tree, const LockedInode& inode,
                                const SystemFileSink& sink);

}  // namespace corral
