/// Keeps fencing ready. It checks that this node could fence every member, and that the disk keeps rejecting the fenced
/// ones.
///
/// Removing a key proves a fence only if the disk needs that key for the node's writes. So a node mounts only after it
/// has seen every member's key, and keeps watching them. A key may be missing for a while, because a target that
/// restarts loses all keys. If a member goes on writing heartbeats without one, the disk is reserved without it. If it
/// goes on even then, the disk does not fence it, and this node ends.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <vector>

#include "dlm/cluster/fencer.h"
#include "fs/node/node_incarnation.h"
#include "fs/node/node_lease.h"

namespace corral {

class FencingMonitor {
 public:
  FencingMonitor(NodeIncarnation& incarnation, const NodeLease& lease, cluster::Fencer& fencer)
      : incarnation_(incarnation), lease_(lease), fencer_(fencer) {}

  /// Returns an error if this node cannot share the view with its members.
  std::optional<Error> stranger_in_view() const;
  /// Returns when the keys of all living members were seen, or the node has ended. Returns an error if a member writes
  /// without one. maintain() must be running.
  Task<std::optional<Error>> wait_for_keys();
  /// Runs until the node ends. Fails with EBADE if the node was fenced, with ENODEV if this path to the disk is gone
  /// for good, and with ENOTSUP if the disk does not fence a member.
  Task<Result<>> maintain();
  /// False while a command of maintain() is in flight.
  bool is_idle() const { return !maintaining_; }

 private:
  /// A member whose key every query has missed.
  struct Keyless {
    Time since;
    std::optional<Time> barred_since{};  ///< and has found the disk reserved
    bool is_suspect = false;             ///< it has written for longer than registering again usually takes
    bool is_overdue = false;             ///< it has written for a failure timeout
  };

  std::vector<std::uint64_t> keys_of_slots(bool members) const;
  std::vector<const cluster::Slot*> other_members() const;
  cluster::Fencer::Sighting sighting(const cluster::Slot& slot) const;
  Result<> note_keys(const cluster::SlotMonitor& before);

  NodeIncarnation& incarnation_;
  const NodeLease& lease_;
  cluster::Fencer& fencer_;
  bool maintaining_ = false;
  std::map<Member, Keyless> keyless_;
};

}  // namespace corral
