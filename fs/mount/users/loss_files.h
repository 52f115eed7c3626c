/// Keeps a mount's record of losses (fs/fuse/loss/loss_record.h) in /run/corral/losses, where it outlives all of the
/// mount's processes. The next mount of the volume on this host takes over the lost files and their writers.
///
/// The mount holds an flock on the file, as does a cluster node's supervisor, so an unlocked file is abandoned.
#pragma once

#include <string>
#include <vector>

#include "base/log.h"
#include "base/memory/shared_table.h"
#include "fs/fuse/loss/lost_writers.h"

namespace corral {

/// The record for a new mount of the volume with this UUID. Without access to /run, it ends with the mount. This
/// waits for reserve_loss_record(), so do not call it on the event loop thread.
Result<SharedTable> create_loss_record(const std::string& volume, const Logger& log);
/// Opens the record again, without the flock. If the mount process dies, the next mount waits until this descriptor is
/// closed. Returns none after a warning.
FileDescriptor reserve_loss_record(int descriptor, const Logger& log);
/// For a mount that ends with an empty record.
void remove_loss_record(int descriptor);

/// Who has taken file locks through this host's mounts of the volume, dead or alive.
std::vector<LostWriters::Locker> recorded_lockers(const std::string& volume);

}  // namespace corral
