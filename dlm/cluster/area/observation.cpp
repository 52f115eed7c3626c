#include "dlm/cluster/area/observation.h"

#include <algorithm>

#include "base/disk/life_locks.h"
#include "base/disk/reservation.h"
#include "dlm/cluster/area/stand_in.h"
#include "dlm/cluster/membership/clock_difference.h"

namespace corral::cluster {

namespace {

/// Of a slot in use, from what was seen of its heart. A member's slot says so only from its first heartbeat as such on;
/// the view on record says it before.
NodeState state_of(const Slot& slot, Life life, const ViewRecord& record) {
  if (slot.state == SlotState::free) return NodeState::offline;
  const bool beats = life == Life::alive;
  if (slot.alone && beats) return NodeState::alone;
  const bool in_view = record.view.contains(slot.member());
  if (slot.state == SlotState::joining && !in_view) return beats ? NodeState::joining : NodeState::offline;
  if (life == Life::dead || life == Life::unknown) return NodeState::not_recovered;
  if (in_view) return beats ? NodeState::online : NodeState::silent;
  if (!beats) return NodeState::silent;
  return slot.view ? NodeState::leaving : NodeState::joining;
}

}  // namespace

std::string_view name_of(NodeState state) {
  switch (state) {
    case NodeState::offline:
      return "offline";
    case NodeState::joining:
      return "joining";
    case NodeState::online:
      return "online";
    case NodeState::silent:
      return "silent";
    case NodeState::leaving:
      return "leaving";
    case NodeState::not_recovered:
      return "not recovered";
    case NodeState::alone:
      return "alone";
    case NodeState::unknown:
      return "unknown";
  }
  return "";
}

const ObservedNode* Observation::find(NodeId node) const {
  auto at = std::ranges::find(nodes, node, [](const ObservedNode& one) { return one.slot.id; });
  return at == nodes.end() ? nullptr : &*at;
}

bool Observation::any_node_alive() const {
  return std::ranges::any_of(nodes, &ObservedNode::alive);
}

/// Damage is reported, and does not hide which nodes are alive.
Task<Result<>> Observer::look_at_header() {
  CO_TRY(const ClusterArea::HeaderAndView read, co_await area_.read_header_and_view());
  const Result<Header>& header = read.header;
  bad_copies_ = read.bad_sector;
  if (!header && header.error().kind() != ErrorKind::corrupt) co_return std::unexpected(header.error());
  header_problem_ = header ? "" : header.error().describe();
  header_ = header.value_or(Header{.cluster = read.view ? read.view->cluster : Uuid()});
  co_return Result<>{};
}

Task<Result<>> Observer::scan() {
  const Time began = executor_.now();
  auto record = co_await area_.read_view();
  if (!record && record.error().kind() != ErrorKind::corrupt) co_return std::unexpected(record.error());
  view_problem_ = record ? "" : record.error().describe();
  record_ = record.value_or(ViewRecord());
  CO_TRY(slots_, co_await area_.read_slots(kSlots));
  const auto newer = std::ranges::find(slots_, true, &FoundSlot::newer);
  if (newer != slots_.end()) co_return fail(EPROTONOSUPPORT, "{}", newer->problem);
  read_at_ = executor_.clock().wall();
  monitor_->scanned(began, executor_.now(), slots_);
  monitor_->set_timing(timing());
  co_return Result<>{};
}

Timing Observer::timing() const {
  std::uint32_t longest_ms = 0;
  for (const Slot* slot : monitor_->occupied())
    longest_ms = std::max(longest_ms, slot->settings.timeout_ms);
  return Timing::of(header_.settings, std::chrono::milliseconds(longest_ms));
}

/// A live owner rewrites a damaged slot with its next heartbeat, so that is waited for.
bool Observer::certain(Duration watched) const {
  const Timing times = timing();
  for (NodeId id(0); id.value < kSlots; ++id) {
    const Duration wait = record_.view.find(id) ? times.failure_timeout : times.late_after;
    if (monitor_->is_damaged(id) && watched < wait) return false;
  }
  return std::ranges::all_of(monitor_->occupied(), [this](const Slot* slot) {
    const Life life = monitor_->life(slot->id);
    return life == Life::alive || life == Life::dead;
  });
}

std::vector<std::string> Observation::absent_voters() const {
  std::vector<std::string> names;
  if (header.settings.quorum != QuorumPolicy::majority) return names;
  for (const NameDigest digest : record.absent) {
    if (std::ranges::find(header.expelled, digest, digest_of) != header.expelled.end()) continue;
    const auto node =
        std::ranges::find(nodes, digest, [](const ObservedNode& one) { return digest_of(one.slot.name); });
    names.push_back(node != nodes.end() ? node->slot.name : "");
  }
  return names;
}

Task<Result<Observation>> Observer::look() {
  CO_TRY_VOID(co_await look_at_header());
  if (!monitor_) monitor_.emplace(Timing::of(header_.settings));
  const Duration interval = timing().heartbeat_interval;
  // Silence counts from the end of a reading to the begin of another one.
  const Time start = executor_.now() + 5 * interval;
  CO_TRY_VOID(co_await scan());
  const Time began = executor_.now();
  // What was seen alive by an earlier look may have died since.
  do {
    if (monitor_->occupied().empty() && certain({})) break;
    co_await executor_.sleep_for(interval);
    CO_TRY_VOID(co_await scan());
  } while (!certain(monitor_->last_scan() - began) && executor_.now() < start + timing().failure_timeout);
  Observation observation = conclude();
  CO_TRY_VOID(co_await note_admitted_nodes(observation));
  co_return observation;
}

Observation Observer::conclude() const {
  Observation observation{.header = header_, .record = record_, .nodes = {}, .problems = {}, .leader = {}, .votes = {}};
  for (const std::string& problem : {header_problem_, view_problem_})
    if (!problem.empty()) observation.problems.push_back(problem);
  std::uint32_t voters = 0;
  for (std::uint64_t record = 0; record < kFirstSlotRecord; ++record) {
    const bool is_header = record < kViewRecord;
    if (bad_copies_[record] && (is_header ? header_problem_ : view_problem_).empty())
      observation.problems.push_back(
          fmt::format("cluster area: {} copy {} has a bad sector", is_header ? "header" : "view", record % 2));
  }
  for (NodeId id(0); id.value < slots_.size(); ++id) {
    const FoundSlot& found = slots_[id.value];
    if (!found.slot) observation.problems.push_back(found.problem);
    if (found.slot && found.bad_sector)
      observation.problems.push_back(fmt::format("cluster area: slot {} has a bad sector", id.value));
    if (!found.slot && record_.view.find(id))
      observation.nodes.push_back({.slot = stand_in_slot(area_.device(), header_, record_.view, id),
                                   .state = NodeState::unknown,
                                   .admitted = {}});
    if (!found.slot || !found.slot->incarnation) continue;
    const Slot& slot = *found.slot;
    ObservedNode node{.slot = slot,
                      .state = state_of(slot, monitor_->life(slot.id), record_),
                      .silence = monitor_->silence(slot.id),
                      .admitted = {}};
    if (slot.state == SlotState::free) {
      // No node listens there now.
      node.slot.addresses.clear();
      node.slot.port = 0;
    }
    // A program without a key: nothing at the disk would tell.
    if (slot.alone && slot.state != SlotState::free) node.admitted = !is_acknowledged(header_, slot);
    if (monitor_->life(slot.id) == Life::alive)
      node.clock_ahead_s = clock_difference(slot, monitor_->silence(slot.id), read_at_);
    node.has_slow_heartbeats = node.alive() && std::chrono::milliseconds(slot.recent_worst_ms) >=
                                                   Timing::of(header_.settings).slow_heartbeat();
    const bool votes = node.alive() && record_.view.contains(slot.member());
    voters += votes ? 1 : 0;
    if (votes && !observation.leader) observation.leader = slot.id;
    observation.nodes.push_back(std::move(node));
  }
  const auto expelled = static_cast<std::uint32_t>(expelled_absent(record_.absent, header_.expelled));
  observation.votes = count_votes(header_.settings.quorum, voters, record_.expected_nodes - expelled);
  return observation;
}

Task<Result<>> Observer::note_admitted_nodes(Observation& observation) const {
  const bool any_key = std::ranges::any_of(observation.nodes, [](const ObservedNode& node) { return node.slot.key; });
  if (!any_key) co_return Result<>{};
  std::optional<RegisteredKeys> keys;
  if (Reservations* reservations = area_.device().reservations()) {
    auto found = co_await reservations->read_keys();
    if (found) {
      keys = *std::move(found);
    } else if (found.error().code() != EOPNOTSUPP) {
      // For instance because this program may not ask the disk.
      observation.problems.push_back(found.error().describe());
    }
  }
  const LifeLocks* locks = area_.device().life_locks();
  for (ObservedNode& node : observation.nodes) {
    if (node.slot.state == SlotState::free || node.slot.key == 0) continue;
    switch (way_of_key(node.slot.key)) {
      case FencingWay::reservations:
        if (keys) node.admitted = keys->contains(ReservationKey(node.slot.key));
        break;
      case FencingWay::life_locks:
        if (locks != nullptr) {
          CO_TRY(node.admitted, locks->taken_by_another(node.slot.key));
        }
        break;
      case FencingWay::host:
      case FencingWay::manual:
        node.admitted = !is_acknowledged(observation.header, node.slot);
        break;
    }
  }
  co_return Result<>{};
}

}  // namespace corral::cluster
