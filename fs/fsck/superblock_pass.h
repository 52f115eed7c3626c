/// The superblock: where everything else is found from.
#pragma once

#include "base/ondisk/layout.h"
#include "fs/fsck/findings.h"
#include "fs/fsck/working_copy.h"

namespace corral::fsck {

/// Checks the superblock and that a directory lies where it says that the master and the root directory are; where it
/// is damaged, rebuilds it from what is found by searching the device for dinodes, each of which carries its own
/// address. EINVAL where the device shows no sign of a GFS2 volume, EPROTONOSUPPORT where it is one of another version.
/// `unattended`: see CheckOptions.
Task<Result<ondisk::Superblock>> check_superblock(WorkingCopy& disk, Findings& findings, bool unattended = false);

}  // namespace corral::fsck
