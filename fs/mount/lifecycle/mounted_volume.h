/// mount.corral on a volume that this host has mounted already. Each option is applied or refused: one process serves
/// the volume, and most options are that process's.
#pragma once

#include "base/mount_table.h"
#include "fs/mount/options/mount_arguments.h"

namespace corral {

/// -o remount. It changes the generic options of mount(2), except dirsync.
Result<> remount(const MountArguments& wanted);

/// The volume is mounted on that very directory (KernelMount::is_mounted_on()), so nothing can change.
Result<> check_same_mount(const MountArguments& wanted);

/// Adds a mount point, which can have its own ro, nosuid, nodev, noexec and nosymfollow.
Result<> mount_on_second_directory(const MountArguments& wanted, const MountEntry& first);

}  // namespace corral
