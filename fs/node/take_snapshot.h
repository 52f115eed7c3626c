/// Takes a snapshot of a mounted volume. This is the only place where a snapshot and the filesystem meet.
#pragma once

#include <functional>
#include <memory>
#include <stop_token>

#include "fs/core/locks/freezer.h"
#include "fs/snapshot/server.h"

namespace corral {

/// Pauses the writers for the cut, and waits at most `patience` for the nodes to write what they have. The snapshot has
/// ended after a failure, and writers continue in any case.
Task<Result<>> take_snapshot(snapshot::Server& server, Freezer& freezer, Duration patience, std::stop_token stop = {});

/// For the snapshots of other nodes. `freezer` returns null while no filesystem is mounted.
std::unique_ptr<snapshot::Writers> writers_behind(std::function<Freezer*()> freezer);

}  // namespace corral
