/// What one run is like: which faults strike, how the nodes are equipped, what their clients do. Drawn from the seed,
/// so that each run has other features switched on (swarm testing: a run with few features goes deeper into them).
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/random.h"
#include "base/result.h"
#include "dlm/cluster/area/area_format.h"
#include "fs/core/mount_options.h"
#include "test/support/simulated_device.h"

namespace corral::sim {

enum class FaultKind : std::uint8_t {
  kill,                ///< a process dies; its host resets its connections
  power_off,           ///< a host dies: silence
  pause,               ///< a node stands still for a while
  split,               ///< nodes do not hear each other, in both directions
  one_way,             ///< in one direction only
  broken_connection,   ///< of two nodes, once
  slow_connection,     ///< of two nodes, for a while
  stuck_path,          ///< a node's commands to the disk do not arrive, then all at once
  lingering_commands,  ///< they arrive and take long
  failing_path,        ///< they fail
  read_errors,         ///< a few reads fail
  write_errors,        ///< a few writes fail
  lost_registrations,  ///< the target restarts and knows no keys any more
  rack_power,          ///< disk and nodes lose power at the same time
  leave,               ///< a node unmounts, and mounts again
  stalled_disk,        ///< takes no writes for a while, or nothing, from whomever
  small_packets,       ///< between two nodes only small packets arrive, for a while
  cut_off,             ///< a node loses the others, and the disk before it can see what they make of that
  array_outage,        ///< all commands of all hosts hang or fail, and the hosts' paths return far apart
  brief_pause,         ///< for longer than writers wait for a snapshot's server, but less than the failure timeout
};
inline constexpr std::size_t kFaultKinds = 20;
std::string_view name_of(FaultKind kind);

enum class Deed : std::uint8_t {
  read,
  read_size,
  write,
  append,
  truncate,
  sync_file,
  create,
  remove,
  lookup,
  list,
  move,
  move_across,
  exchange,
  link,
  use_found,   ///< looks a name up and works on what it leads to
  use_orphan,  ///< removes a name and works on the file for a while
  sync_directory,
  sync_all,
  big_file,      ///< of its own: written, read back, removed
  many_files,    ///< of its own: made and removed in a row
  private_tree,  ///< every kind of operation in a directory of its own
  freeze,        ///< freezes the volume, looks at what a copy would be, thaws it again
  keep_reading,  ///< one file for a while: what a cut off node has cached it would answer for ever
  lock_file,     ///< as fcntl(2) and flock(2) do, and works on the file meanwhile
  grow,          ///< the volume, as far as the disk goes
  move_branch,   ///< a directory into another, which others may move as well
  change_quota,  ///< sets or removes the quota of a directory in which others work
  fill_limited,  ///< a directory with a small quota
};
inline constexpr std::size_t kDeeds = 28;

inline constexpr std::uint64_t kDiskMebibytes = 160;

struct Swarm {
  std::vector<FaultKind> faults;
  Duration between_faults{};
  Duration lingering_most{};  ///< how long the disk may take for a write
  /// What a dead node had sent to the disk goes on there, as long at most. Else it ends with the node.
  bool commands_outlive_nodes = false;
  /// Some losses strike right when a client was told that something is safe.
  bool strikes_after_syncs = false;
  /// When all work is done a node dies that has a file open which has no name any more.
  bool leaves_orphan = false;
  std::uint32_t failure_timeout_ms = 5000;
  cluster::FencePolicy fence = cluster::FencePolicy::scsi_pr;
  cluster::QuorumPolicy quorum = cluster::Settings().quorum;
  /// More than there are hosts: a node can come back while its last life still has a slot.
  std::uint32_t spare_journals = 0;
  bool copies_disk = false;
  bool changes_timeout = false;
  bool takes_snapshots = false;
  bool target_has_abort = true;
  bool persisting_registrations = true;
  SimulatedDeviceOptions device = SimulatedDeviceOptions::realistic();
  Duration network_latency_most{};
  std::int64_t drift_ppm_most = 0;
  MountOptions mount;
  std::uint64_t volume_mebibytes = kDiskMebibytes;

  std::array<std::uint32_t, kDeeds> weights{};
  std::uint32_t clients = 2;   ///< of each node
  Duration pause_most{};       ///< of a client between bursts
  bool kills_clients = false;  ///< in the middle of what they do; their nodes go on
  /// No client of a node that lives may wait for longer, whatever fails; 0: for as long as faults strike.
  Duration patience{};
  std::uint32_t names = 8;  ///< of each directory
  std::uint32_t files = 4;
  std::uint32_t branches = 0;  ///< directories that are moved into each other

  /// No fault is one that a node has to die of.
  bool all_nodes_live() const;
  std::string describe() const;
};

/// Scenarios by name: "any" (all of it by chance), "calm" (no faults), "mixed" (no faults, an even load: for
/// measuring), "stall" (of the disk, for all nodes, which no node may die of), "outage" (the same, with errors too, and
/// paths that return one by one), "deaths", "network", "disk", "power", "isolation" (from the others and from the
/// disk), "watchdog" (a disk that keeps no node from writing), "killed" (processes that use the mounts, at any moment),
/// "small-packets" (only these arrive between two nodes), "majority" (is needed to go on, while nodes die and come
/// back), "copies" (of the disk, beside deaths and splits), "timeouts" (the failure timeout keeps changing, beside
/// deaths, splits and isolation), and with any faults "freeze", "locks" (of fcntl and flock), "growth" (of the volume),
/// "quotas" (of directories), "snapshots" (of the volume, on every node). EINVAL for another name.
std::string scenario_names();
Result<Swarm> draw_swarm(std::string_view scenario, Random& random);

}  // namespace corral::sim
