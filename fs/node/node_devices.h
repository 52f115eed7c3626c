/// The ways of a cluster's node to the volume's disk.
#pragma once

#include "base/disk/dm/mapping_guard.h"
#include "base/disk/io_scheduler.h"
#include "base/disk/kept_memory_device.h"
#include "base/disk/multipath/path_gate.h"
#include "base/disk/retry_gate.h"
#include "base/disk/scsi/identity_guard.h"
#include "base/disk/write_gate.h"
#include "fs/snapshot/snapshots.h"

namespace corral {

struct NodeDevices {
  /// The device outlives it, and has completed all operations, or is about to be destroyed, when this is destroyed.
  NodeDevices(Executor& executor, Device& device)
      : identity(executor, device),
        mapping(identity),
        paths(executor, mapping),
        area(executor, paths),
        writes(executor, paths),
        retries(executor, writes),
        scheduled(executor, retries),
        snapshots(executor, scheduled, paths),
        volume(executor, snapshots.device()) {}

  /// Beneath all others: fails when a LUN is replaced.
  IdentityGuard identity;
  /// Fails when a logical volume is moved.
  MappingGuard mapping;
  /// Beneath those that follow: holds all writes back while a new path is registered.
  PathGate paths;
  /// For heartbeats, views and reservations, which need no lease.
  KeptMemoryDevice area;
  /// Holds writes back while the node's lease has run out, and is shut when the node is lost.
  WriteGate writes;
  /// Holds failed commands during an outage of the whole array.
  RetryGate retries;
  IoScheduler scheduled;
  /// Its device() is for the filesystem.
  snapshot::Snapshots snapshots;
  /// For replaying journals: the same, for coroutines that end with the node while they wait for the device.
  KeptMemoryDevice volume;
};

}  // namespace corral
