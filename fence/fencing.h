/// How a node that died, or is cut off, is kept from writing to the shared disk: which way a disk offers and the
/// cluster's settings want, and the fencer of that way.
///
/// Every life of a node has a key of its own, so that removing an old life's never hits its successor.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "base/async/task.h"
#include "base/disk/device.h"
#include "base/disk/write_gate.h"
#include "base/fnv.h"
#include "base/log.h"
#include "base/process/program_runner.h"
#include "base/result.h"
#include "base/watchdog.h"
#include "dlm/cluster/access/clone_detector.h"
#include "dlm/cluster/area/area.h"
#include "dlm/cluster/fencer.h"
#include "dlm/cluster/fencing_key.h"

namespace corral {

using cluster::fencing_key;
using cluster::FencingWay;

/// A host's key on a disk that volumes of several clusters share, when none of its mounts uses the disk any more: it
/// stays registered, as others may need the reservation.
constexpr std::uint64_t left_key(std::uint64_t key) {
  return key | 0x7F;
}
/// The same on a multipath device, where the host's next mount must recognise the key.
constexpr std::uint64_t left_key_of(std::string_view host) {
  return left_key(fnv1a(host) & ~(cluster::kWayHighBit | cluster::kWayLowBit));
}
constexpr bool is_left_key(std::uint64_t key) {
  return key == left_key(key) && cluster::way_of_key(key) == FencingWay::reservations;
}
/// Whether it can be the key of a node's life, of whichever cluster. Those of other programs (fence_scsi) are short.
constexpr bool is_life_key(std::uint64_t key) {
  const std::uint64_t node = key & 0x7F;
  return cluster::way_of_key(key) == FencingWay::reservations && key >> 32 != 0 && node > 0 && node <= cluster::kSlots;
}

/// What fencers work with; all outlive the fencer.
struct FencingParts {
  Executor& executor;
  cluster::ClusterArea area;  ///< on the disk that nodes are to be kept from
  WriteGate& writes;          ///< through which this node's filesystem writes to it
  ProgramRunner& programs;    ///< for fence agents
  Watchdog& watchdog;         ///< of this host; started here where it is wanted, stopped by its owner
  cluster::CloneDetector& clone_detector;
  std::string node_name;  ///< of this node
  Logger log;
};

/// The fencer for this cluster and disk:
///
///     an image file of this host's own   life locks, whatever the settings say (life_fencer.h)
///     fence=scsi-pr                      persistent reservations of the disk (reservation_fencer.h), or of the disks
///                                        that it is a part of (part_fencer.h)
///     fence=agent:NAME                   a fence agent (agent_fencer.h)
///     fence=watchdog                     the watchdogs of the nodes' hosts (watchdog_fencer.h)
///     fence=manual                       an operator (manual_fencer.h)
///
/// EOPNOTSUPP where the settings want reservations and the disk has none; ENOENT where this host lacks the fence agent,
/// ENODEV where it has no watchdog that does.
Task<Result<std::unique_ptr<cluster::Fencer>>> choose_fencer(FencingParts parts, cluster::Header header);

}  // namespace corral
