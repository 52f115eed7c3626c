#include "fs/node/node_events.h"

namespace corral {

void NodeEvents::tell(const std::string& event, Member about, const std::string& detail) {
  const std::string json = describe_event(event, about, incarnation_.name_of(about), incarnation_.name, detail);
  incarnation_.log.info("event {}", json);
  if (on_event) on_event(event, json);
}

void NodeEvents::report_observation(const std::string& event, Member about, const std::string& name) {
  if (on_sight) on_sight(describe_event(event, about, name, incarnation_.name, {}));
}

void NodeEvents::report_own_event(const std::string& event, const std::string& detail) {
  tell(event, incarnation_.self, detail);
}

/// In the first view, all joins and departures predate this node.
void NodeEvents::view_installed(const cluster::ViewInstalled& event) {
  if (!event.first) {
    const bool leads = event.view.members.front() == incarnation_.self;
    for (const Member& member : event.gone)
      left_out(member, leads);
    for (const Member& member : event.view.members)
      if (!members_.contains(member)) report_observation("node-joined", member, incarnation_.name_of(member));
  }
  members_ = {event.view.members.begin(), event.view.members.end()};
}

/// A node has failed if it is silent or was fenced. So has one with a recent heartbeat whose connection ended before it
/// said that it leaves. Any other node is leaving cleanly.
void NodeEvents::left_out(Member gone, bool this_node_recovers) {
  incarnation_.log.info("closing connection to node {}", incarnation_.name_of(gone));
  const auto& core = incarnation_.membership->core();
  const cluster::KnownIncarnations& known = core.node().incarnations;
  const bool vanished = !known.peers().connected_to(gone) && !known.is_leaving(gone) && !known.has_left(gone);
  if (core.monitor().life(gone.node) == cluster::Life::alive && !recoveries_.contains(gone) && !vanished)
    return report_observation("node-left", gone, incarnation_.name_of(gone));
  RecoveryReport& recovery = recovery_of(gone);
  recovery.left_out = incarnation_.executor.now();
  report_observation("node-lost", gone, recovery.name);
  incarnation_.log.info("jid={}: Trying to acquire journal lock...", gone.node.value);
  if (!this_node_recovers)
    incarnation_.log.info("jid={}: Busy, waiting for its replay by another node...", gone.node.value);
}

/// Records the dead node's name now, because its slot may be reused by the end of the recovery.
RecoveryReport& NodeEvents::recovery_of(Member dead) {
  auto [place, is_new] = recoveries_.try_emplace(dead);
  if (is_new) place->second.name = incarnation_.name_of(dead);
  return place->second;
}

void NodeEvents::fenced(Member victim, const cluster::FencingTimes& times) {
  recovery_of(victim).fencing = times;
  tell("fenced", victim, {});
}

void NodeEvents::recovered(Member gone) {
  const auto recovery = recoveries_.extract(gone);
  if (!recovery) return;
  if (!recovery.mapped().replayed) {
    report_observation("node-recovered", gone, recovery.mapped().name);
    return incarnation_.log.info("jid={}: Done, replayed by another node", gone.node.value);
  }
  const std::string json = describe_recovery(recovery.mapped(), gone, incarnation_.name, incarnation_.executor.now());
  incarnation_.log.info("event {}", json);
  if (on_event) on_event("recovered", json);
}

}  // namespace corral
