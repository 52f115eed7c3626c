/// Which nodes are alive on a volume, as a program sees it that is no node and only reads the disk.
///
/// No clock of a node is compared with another's: the slots are read until each one in use was seen to change, or has
/// been silent for the failure timeout. With all nodes alive that takes one or two heartbeat intervals.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/async/task.h"
#include "base/result.h"
#include "dlm/cluster/area/area.h"
#include "dlm/cluster/area/slot_monitor.h"
#include "dlm/cluster/fencer.h"
#include "dlm/cluster/membership/arbitration.h"

namespace corral::cluster {

enum class NodeState : std::uint8_t {
  offline,        ///< has left, or was recovered; or gave up before it was a member
  joining,        ///< has a slot, and is in no view yet
  online,         ///< a member whose heart beats
  silent,         ///< a member that was seen alive a moment ago; not yet for the failure timeout
  leaving,        ///< its heart beats, and the view goes on without it
  not_recovered,  ///< was a member and is silent: its journal has to be replayed
  alone,          ///< a program of its host has the volume for itself
  unknown,        ///< a member whose slot is damaged; ObservedNode::slot is a stand-in (stand_in.h)
};
std::string_view name_of(NodeState state);

struct ObservedNode {
  Slot slot;
  NodeState state = NodeState::offline;
  /// How long the heartbeat stands still for certain; it may be longer.
  Duration silence{};
  /// Whether the disk still lets this life write, for all that is known: its key is registered, its process has the
  /// image file open, or no operator has said that it can write nothing more. None where that cannot be seen.
  std::optional<bool> admitted;
  /// clock_difference() of a node that is alive.
  std::optional<std::int64_t> clock_ahead_s{};
  bool has_slow_heartbeats = false;  ///< lately; see Timing::slow_heartbeat()

  /// It may read and write the volume at this moment.
  bool alive() const {
    return state == NodeState::online || state == NodeState::silent || state == NodeState::joining ||
           state == NodeState::leaving || state == NodeState::alone;
  }
  /// It is dead, and the others wait for an operator to say that it can write nothing more.
  bool waits_for_operator() const {
    return !alive() && slot.state != SlotState::free && way_of_key(slot.key) == FencingWay::manual &&
           admitted.value_or(false);
  }
};

struct Observation {
  Header header;
  ViewRecord record;
  std::vector<ObservedNode> nodes;    ///< of the slots that were ever used, in order
  std::vector<std::string> problems;  ///< records that cannot be read
  /// The lowest member that is alive; it leads.
  std::optional<NodeId> leader;
  Votes votes;

  const ObservedNode* find(NodeId node) const;
  bool any_node_alive() const;
  /// With quorum majority, the nodes that were lost and still count among the expected votes. A name is empty if
  /// another node has reused the slot.
  std::vector<std::string> absent_voters() const;
};

class Observer {
 public:
  /// The area's device outlives the observer.
  Observer(Executor& executor, ClusterArea area) : executor_(executor), area_(area) {}

  /// Looks until it is certain of every node. Takes up to the failure timeout and a half where a node is silent, and
  /// less where it had looked before. A header or view of which neither copy can be used is among the problems, and the
  /// cluster's times are then taken to be the usual ones. Errors: the device's; EPROTONOSUPPORT where any record is of
  /// a newer version.
  Task<Result<Observation>> look();

 private:
  Task<Result<>> look_at_header();
  Task<Result<>> scan();
  Timing timing() const;
  bool certain(Duration watched) const;
  Observation conclude() const;
  Task<Result<>> note_admitted_nodes(Observation& observation) const;

  Executor& executor_;
  ClusterArea area_;
  Header header_;
  ViewRecord record_;
  std::string header_problem_;
  std::string view_problem_;
  std::bitset<kFirstSlotRecord> bad_copies_;  ///< header and view records with a bad sector
  std::vector<FoundSlot> slots_;
  WallTime read_at_;  ///< when the slots were
  std::optional<SlotMonitor> monitor_;
};

}  // namespace corral::cluster
