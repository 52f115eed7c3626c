/// Finds local processes that believe they hold file locks from an incarnation or mount that has ended. Another node
/// may hold those locks now, so the volume is not served here until these processes have closed the files.
///
/// All functions scan /proc, so do not call them on the event loop thread.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/log.h"
#include "base/result.h"
#include "tools/mount/file_users.h"
#include "tools/mount/mount_arguments.h"

namespace corral {

/// Lists the first few, for a message.
std::string describe_holders(const std::vector<FileUser>& holders);

/// Also kills their descendants, because a child may do the work for which its parent holds the lock (flock -o).
void kill_holders(const std::vector<FileUser>& holders);

/// The writers of lost changes (LostWriters::awaited()) that still run. A rejoin treats them like lock holders. Init
/// and kernel threads are left out, because they never exit.
std::vector<FileUser> running_writers(const std::map<std::uint32_t, std::uint64_t>& writers);

/// For a new mount: returns when no process has a file open that was locked through an earlier mount (lock_note.h) of
/// the same device, or of this UUID if it is known. With lockholders=kill it kills them. Fails with EBUSY and their
/// names if they remain after a short wait.
Result<> outlast_earlier_holders(const MountArguments& arguments, const std::string& volume, const Logger& log);

}  // namespace corral
