/// Processes of this host that go on as if they had locks on files, although the life or the mount that granted them is
/// over. Another node may have these locks by now, so the volume is not served here before they have let go.
///
/// All of it goes through /proc, and takes its time: not for the loop's thread.
#pragma once

#include <string>
#include <vector>

#include "base/log.h"
#include "base/result.h"
#include "mount/file_users.h"
#include "mount/mount_arguments.h"

namespace corral {

/// The first few, for a message.
std::string describe_holders(const std::vector<FileUser>& holders);

/// With all that descends from them: a child may do the work that its parent has the lock for (flock -o).
void kill_holders(const std::vector<FileUser>& holders);

/// For a new mount: returns when no process has a file open that was locked through an earlier mount (lock_note.h) of
/// the same device, or of the volume with this UUID where that is known by now. With lockholders=kill it kills them.
/// EBUSY names those that are still there after a moment.
Result<> outlast_earlier_holders(const MountArguments& arguments, const std::string& volume, const Logger& log);

}  // namespace corral
