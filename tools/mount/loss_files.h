/// Keeps a mount's record of losses (fs/fuse/loss/loss_record.h) in /run/corral/losses, where it outlives all of the
/// mount's processes. The next mount of the volume on this host takes over the lost files and their writers.
///
/// The mount and its supervisor hold an flock on the file, so an unlocked file is abandoned.
#pragma once

#include <string>
#include <vector>

#include "base/log.h"
#include "base/shared_table.h"
#include "fs/fuse/loss/lost_writers.h"

namespace corral {

/// The record for a new mount of the volume with this UUID. Without access to /run, it ends with the mount.
Result<SharedTable> create_loss_record(const std::string& volume, const Logger& log);
/// For a mount that ends with an empty record.
void remove_loss_record(int descriptor);

/// Who has taken file locks through this host's mounts of the volume, dead or alive.
std::vector<LostWriters::Locker> recorded_lockers(const std::string& volume);

}  // namespace corral
