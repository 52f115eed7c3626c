/// Inodes without a name, and what follows from names: "..", link counts.
#pragma once

#include "fs/fsck/volume.h"

namespace corral::fsck {

/// Frees what was deleted while it was open and was not freed since; gives everything else without a name one in
/// lost+found.
Task<Result<>> reconnect_orphans(Volume& volume);

/// Lets every ".." lead to the parent, and every inode count its names.
Task<Result<>> check_links(Volume& volume);

/// Whether this is an unlinked inode that stays as it is (Volume::mount_frees_unlinked).
bool is_left_to_mount(Volume& volume, BlockNo number);

}  // namespace corral::fsck
