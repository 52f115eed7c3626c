#include "tools/corral/cluster/status_report.h"

#include <algorithm>
#include <array>
#include <map>

#include <fmt/chrono.h>
#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/counted.h"
#include "base/ondisk/field_table.h"
#include "base/quoted.h"
#include "dlm/cluster/access/device_change.h"
#include "dlm/cluster/area/differences.h"
#include "dlm/cluster/area/settings.h"
#include "dlm/cluster/membership/clock_difference.h"
#include "dlm/cluster/membership/failure_cause.h"
#include "dlm/cluster/net/address.h"
#include "dlm/cluster/program_version.h"
#include "fs/mount/console/mount_report.h"
#include "fs/mount/insight/cluster_activity.h"
#include "fs/mount/insight/cluster_locks.h"
#include "fs/mount/insight/conditions.h"
#include "fs/mount/users/dead_descriptors.h"
#include "tools/corral/byte_size.h"
#include "tools/corral/damage_text.h"
#include "tools/corral/text_table.h"

namespace corral {

using cluster::NodeState;
using cluster::ObservedNode;
using nlohmann::json;

namespace {

std::string describe_endpoint(const cluster::Slot& slot) {
  if (slot.addresses.empty()) return "-";
  const std::string address = cluster::describe_address(slot.addresses.front());
  const bool bracketed = address.find(':') != std::string::npos;
  return fmt::format("{}{}{}:{}", bracketed ? "[" : "", address, bracketed ? "]" : "", slot.port);
}

std::int64_t ms_of(Duration duration) {
  return duration / std::chrono::milliseconds(1);
}

json to_json(const ObservedNode& node, bool local) {
  const cluster::Slot& slot = node.slot;
  json hears = json::array();
  for (std::uint32_t i = 0; i < cluster::kSlots; ++i)
    if (slot.hears[i]) hears.push_back(i);
  json shown = {{"slot", slot.id.value},
                {"name", slot.name},
                {"incarnation", slot.incarnation.value},
                {"state", name_of(node.state)},
                {"local", local},
                {"addresses", cluster::describe_addresses(slot.addresses)},
                {"port", slot.port},
                {"key", fmt::format("{:#018x}", slot.key)},
                {"heartbeat", slot.heartbeat},
                {"heartbeat_age_ms", ms_of(node.silence)},
                {"cycle_ms", slot.cycle_ms},
                {"heartbeat_recent_worst_ms", slot.recent_worst_ms},
                {"heartbeat_worst_ms", slot.worst_ms},
                {"heartbeat_slow", node.has_slow_heartbeats},
                {"health", slot.health},
                {"view", slot.view.value},
                {"protocol_version", slot.protocol_version},
                {"hears", std::move(hears)}};
  if (node.clock_ahead_s) shown["clock_ahead_s"] = *node.clock_ahead_s;
  if (node.admitted) shown["may_write"] = *node.admitted;
  if (slot.state != cluster::SlotState::free && !slot.alone) shown["release"] = cluster::release_of(slot);
  if (slot.rules >= cluster::kRulesOfSettings)
    shown.update({{"mount_options", slot.settings.mount_options},
                  {"needs_mount", slot.settings.needs_mount},
                  {"failure_timeout_ms", slot.settings.timeout_ms}});
  shown["waits_for_operator"] = node.waits_for_operator();
  return shown;
}

/// A node that rejoins may get another slot. Its old one then keeps its name, but is no second host.
std::vector<ObservedNode> listed_nodes(const cluster::Observation& seen) {
  std::vector<ObservedNode> nodes = seen.nodes;
  std::erase_if(nodes, [&seen](const ObservedNode& node) {
    return node.state == NodeState::offline && std::ranges::any_of(seen.nodes, [&node](const ObservedNode& other) {
             return !other.slot.name.empty() && other.slot.name == node.slot.name && !other.slot.alone &&
                    (other.state != NodeState::offline || other.slot.incarnation > node.slot.incarnation);
           });
  });
  return nodes;
}

json to_json(const cluster::Observation& seen, const std::vector<Member>& local) {
  json nodes = json::array();
  for (const ObservedNode& node : listed_nodes(seen))
    nodes.push_back(to_json(node, std::ranges::find(local, node.slot.member()) != local.end()));
  json members = json::array();
  for (const Member& member : seen.record.view.members)
    members.push_back(member.node.value);
  json settings;
  for (const auto& [name, value] : cluster::describe_settings(seen.header.settings))
    settings[name] = value;
  const cluster::Votes& votes = seen.votes;
  return {{"uuid", ondisk::describe_uuid(std::as_bytes(std::span(seen.header.cluster)))},
          {"settings", std::move(settings)},
          {"view", {{"number", seen.record.view.number.value}, {"members", std::move(members)}}},
          {"leader", seen.leader ? json(seen.leader->value) : json()},
          {"votes",
           {{"node", votes.nodes},
            {"disk", votes.disk},
            {"expected", votes.expected},
            {"total", votes.total()},
            {"quorum", votes.quorum},
            {"quorate", votes.quorate() && seen.any_node_alive()}}},
          {"nodes", std::move(nodes)},
          {"expelled", seen.header.expelled},
          {"device_changed_ms", seen.header.device_changed_ms != 0 ? json(seen.header.device_changed_ms) : json()},
          {"absent", seen.absent_voters()},
          {"problems", seen.problems}};
}

std::string describe_latency(const ObservedNode& node) {
  if (!node.alive() || node.slot.alone) return "-";
  return fmt::format("{} ms ({})", node.slot.cycle_ms, node.slot.worst_ms);
}

/// A link to a node that has died loses packets too, and that is no news.
std::vector<std::string> network_warnings(const cluster::Observation& seen) {
  std::vector<std::string> warnings;
  for (const ObservedNode& node : seen.nodes) {
    if (!node.alive()) continue;
    if (node.slot.evidence.unplugged)
      warnings.push_back(fmt::format("node {} has lost its network carrier", node.slot.name));
    for (const ObservedNode& other : seen.nodes)
      if (other.alive() && node.slot.evidence.lossy[other.slot.id.value])
        warnings.push_back(
            fmt::format("the link from node {} to node {} loses packets", node.slot.name, other.slot.name));
  }
  return warnings;
}

std::vector<std::string> difference_warnings(const cluster::Observation& seen) {
  std::vector<std::string> warnings;
  for (const cluster::Difference& one : cluster::find_differences(seen, cluster::release_version()))
    warnings.push_back(fmt::format("{}: {}", one.found, one.advice));
  return warnings;
}

/// Nodes that are alike share a line.
std::string describe_releases(const cluster::Observation& seen) {
  std::map<std::string, std::vector<std::string>> names;
  for (const ObservedNode& node : seen.nodes) {
    if (!node.alive() || node.slot.alone) continue;
    const std::string& options = node.slot.settings.mount_options;
    const char* none = node.slot.rules >= cluster::kRulesOfSettings ? "defaults" : "unknown";
    names[fmt::format("release {}, options {}", cluster::release_of(node.slot), options.empty() ? none : options)]
        .push_back(node.slot.name);
  }
  std::string text;
  for (const auto& [what, nodes] : names)
    text += fmt::format("On {}: {}\n", fmt::join(nodes, ", "), what);
  return text;
}

std::string describe_warnings(const cluster::Observation& seen) {
  std::string text;
  for (const std::string& warning : difference_warnings(seen))
    text += fmt::format("Warning: {}\n", warning);
  for (const ObservedNode& node : seen.nodes)
    if (node.has_slow_heartbeats)
      text += fmt::format("Warning: heartbeats of node {} have lately taken up to {} ms: {}\n", node.slot.name,
                          node.slot.recent_worst_ms, cluster::kSlowHeartbeatAdvice);
  for (const ObservedNode& node : seen.nodes)
    if (node.clock_ahead_s)
      text += fmt::format("Warning: the clock of node {} is {} this host's\n", node.slot.name,
                          cluster::describe_clock_difference(*node.clock_ahead_s));
  for (const std::string& warning : network_warnings(seen))
    text += fmt::format("Warning: {}\n", warning);
  return text;
}

std::string words_for(NodeState state) {
  std::string words(name_of(state));
  words[0] = static_cast<char>(words[0] - 'a' + 'A');
  return words;
}

std::string line(std::string_view name, const std::string& value) {
  return fmt::format("{:<18}{}\n", fmt::format("{}:", name), escaped(value));
}
}  // namespace

std::string_view name_of(JournalState state) {
  switch (state) {
    case JournalState::in_use:
      return "in use";
    case JournalState::clean:
      return "clean";
    case JournalState::dirty:
      return "dirty";
    case JournalState::damaged:
      return "damaged";
  }
  return "";
}

bool StatusReport::mount_is_well() const {
  return mount && !mount->withdrawn && (!mount->cluster || (mount->cluster->member && mount->cluster->serving));
}

std::vector<std::string> StatusReport::stalls() const {
  std::vector<std::string> found;
  if (own) found = local_stalls.at(*own);
  if (!found.empty() || !cluster || !cluster->any_node_alive()) return found;
  for (const ObservedNode& node : cluster->nodes) {
    const auto told = local_stalls.find(node.slot.member());
    if (!own && told != local_stalls.end() && !told->second.empty()) return told->second;
    if (node.state == NodeState::not_recovered)
      found.push_back(fmt::format("node {} has died and is not recovered yet", node.slot.name));
  }
  return found;
}

int StatusReport::exit_code() const {
  const bool by_mount = !directory.empty();
  if (is_mount_hidden) return status_exit::kFailed;
  if (by_mount && !mount_is_well()) return status_exit::kNotMember;
  if ((!cluster || (cluster->any_node_alive() && cluster->votes.quorate())) && !stalls().empty())
    return status_exit::kStalled;
  const int of_services = service_problems.empty() ? status_exit::kWell : status_exit::kServices;
  const int when_serving = damage && damage->count != 0 ? status_exit::kDamaged : of_services;
  if (!cluster) return by_mount ? when_serving : status_exit::kNoneAlive;
  if (!cluster->any_node_alive()) return status_exit::kNoneAlive;
  return cluster->votes.quorate() ? when_serving : status_exit::kNotQuorate;
}

json StatusReport::to_json() const {
  json states = json::array();
  for (JournalState state : journals)
    states.push_back(name_of(state));
  json report = {{"device", device},
                 {"lock_table", lock_table},
                 {"lock_protocol", lock_protocol},
                 {"cluster", cluster ? corral::to_json(*cluster, local) : json()},
                 {"journals", std::move(states)},
                 {"stalls", stalls()},
                 {"damage", damage ? json(*damage) : json()},
                 {"service_problems", service_problems},
                 {"exit_code", exit_code()}};
  if (cluster) report["cluster"]["network_warnings"] = network_warnings(*cluster);
  if (cluster) report["cluster"]["differences"] = difference_warnings(*cluster);
  if (directory.empty()) return report;
  report["directory"] = directory;
  report["own_slot"] = own ? json(own->node.value) : json();
  report["mount"] = mount ? json(*mount) : json();
  if (!mount_error.empty()) report["mount_error"] = mount_error;
  if (hung_pid) report["hung_pid"] = *hung_pid;
  if (absence) report["absence"] = *absence;
  return report;
}

namespace {
std::string describe_cluster(const cluster::Observation& seen) {
  const ObservedNode* leader = seen.leader ? seen.find(*seen.leader) : nullptr;
  const cluster::Votes& votes = seen.votes;
  std::string settings;
  const bool asks_for_health = !seen.header.settings.health.program.empty();
  for (const auto& [name, value] : cluster::describe_settings(seen.header.settings)) {
    if (value.empty() || (name.starts_with("health-") && !asks_for_health)) continue;
    settings += fmt::format("{}{} {}", settings.empty() ? "" : ", ", name, value);
  }
  std::string text = line("Cluster UUID", ondisk::describe_uuid(std::as_bytes(std::span(seen.header.cluster))));
  text += line("View", fmt::format("{}{}", seen.record.view.number.value,
                                   leader == nullptr ? "" : ", led by " + leader->slot.name));
  text += line("Settings", settings);
  const auto by_life_locks = [](const ObservedNode& node) {
    return node.alive() && cluster::way_of_key(node.slot.key) == cluster::FencingWay::life_locks;
  };
  if (std::ranges::any_of(seen.nodes, by_life_locks))
    text += line("Fencing", "by locks on the image file; the fence setting applies only to disks");
  text += line("Expected votes", fmt::format("{}", votes.expected));
  text += line("Disk votes", fmt::format("{}", votes.disk));
  text += line("Node votes", fmt::format("{}", votes.nodes));
  text += line("Total votes", fmt::format("{}", votes.total()));
  text += line("Quorum", fmt::format("{}", votes.quorum));
  return text;
}

std::string describe_snapshot(const reports::Snapshot& snapshot) {
  std::string which = fmt::format("on {}, of {:%Y-%m-%d %H:%M:%S}, store {} of {}", escaped(snapshot.node),
                                  fmt::localtime(snapshot.since), describe_bytes(snapshot.stored_bytes),
                                  describe_bytes(snapshot.limit_bytes));
  if (snapshot.is_running()) return which;
  return fmt::format("{}; {}: {}", which, snapshot.has_failed() ? "failed" : "ended", escaped(snapshot.reason));
}

std::string describe_freeze(const reports::Freeze& frozen) {
  std::string freezer = "another node";
  if (frozen.here) {
    freezer = "this mount";
  } else if (frozen.node) {
    freezer = fmt::format("node {}", *frozen.node);
  } else if (frozen.slot) {
    freezer = fmt::format("the node in slot {}", *frozen.slot);
  }
  const std::string until = frozen.until ? fmt::format(", or until {:%H:%M:%S}", fmt::localtime(*frozen.until)) : "";
  return fmt::format("by {}, since {:%Y-%m-%d %H:%M:%S}: writes block until corral thaw{}", freezer,
                     fmt::localtime(frozen.since), until);
}

std::string describe_holders_of(const reports::AwaitedLock& lock) {
  if (lock.holders.empty()) return {};
  const std::size_t more = lock.holders.size() - 1 + lock.more_holders;
  return fmt::format("; {} is held by {}{}{}", lock.path.empty() ? "the lock" : "the lock on " + lock.path,
                     holder_in_words(lock.holders.front()), more != 0 ? fmt::format(", and {} more", more) : "",
                     lock.deadlock ? "; this is a deadlock between nodes" : "");
}

/// What the mount has learned about the volume's space and the other nodes.
std::string describe_insight(const reports::Status& mount) {
  std::string text;
  if (mount.space) {
    text += line("Space", fmt::format("{} free of {}", describe_bytes(mount.space->free_bytes),
                                      describe_bytes(mount.space->size_bytes)));
    if (mount.space->low)
      text += line("Warning", fmt::format("the volume is nearly full; see corral df --deleted {}", mount.directory));
  }
  for (const reports::Contended& one : mount.contended)
    if (one.sustained)
      text += line("Contention", fmt::format("{} keeps moving between nodes; see corral top --cluster {}",
                                             contended_in_words(one.moving), mount.directory));
  for (const reports::MissingNode& one : mount.absent) {
    const auto cause = one.cause.and_then(cluster::cause_named).transform(cluster::describe_cause);
    const std::string_view reason = one.reason.empty() ? cause.value_or("") : one.reason;
    if (!reason.empty()) text += line("Not rejoined", fmt::format("node {}: {}", one.node, reason));
  }
  return text;
}

std::string describe_waits(const reports::Status& mount) {
  std::string text;
  for (const reports::WaitingProcess& one : mount.waiting)
    text += line("Waiting", fmt::format("process {} ({}) for {} s{}{}", one.process, one.name, one.for_ms / 1000,
                                        describe_awaited(one), one.awaited ? describe_holders_of(*one.awaited) : ""));
  if (mount.waiting_left_out > 0)
    text += line("Waiting", counted(mount.waiting_left_out, "more process", "more processes"));
  if (!text.empty()) text += line("See also", fmt::format("corral locks --cluster {}", mount.directory));
  return text;
}

std::string describe_service(const reports::ServiceStatus& one) {
  const std::string& node = one.shared.node;
  const auto standby = one.enabled ? one.shared.standby : std::vector<std::string>();
  return fmt::format("{}: {}{}{}{}{}{}", one.name, one.shared.state, node.empty() ? "" : " on ", node,
                     standby.empty() ? "" : "; standby: ", fmt::join(standby, ", "),
                     one.trouble.empty() ? "" : "; here: " + one.trouble);
}

std::string describe_poor_links(const std::vector<reports::PoorLink>& links) {
  std::string text;
  for (const reports::PoorLink& one : links)
    text += line("Poor link", one.trouble);
  return text;
}

std::string describe_paths(const reports::Status& mount) {
  std::string text;
  std::map<std::string, int> usable;
  for (const reports::DiskPath& path : mount.paths) {
    usable[path.device] += path.up ? 1 : 0;
    const char* trouble = path.failure.empty() ? "not registered" : "down";
    text += line("Path", fmt::format("{} of {}: {} ({})", path.path, path.device, path.up ? "up" : trouble,
                                     path.failure.empty() ? path.state : path.failure));
  }
  for (const auto& [device, paths] : usable)
    if (paths < 2) text += line("Warning", fmt::format("{} has no redundancy; usable paths: {}", device, paths));
  return text;
}

std::string describe_mount(const reports::Status& mount, const std::optional<cluster::Observation>& seen) {
  const auto node_in = [&seen](std::uint32_t slot) {
    const ObservedNode* found = seen ? seen->find(NodeId(slot)) : nullptr;
    return found != nullptr ? fmt::format("{} (slot {})", found->slot.name, slot) : fmt::format("{}", slot);
  };
  std::string text = line("Mount process", fmt::format("{}", mount.pid));
  if (!mount.options.empty()) text += line("Options", mount.options);
  if (mount.program_replaced)
    text += line("Warning", "the mount's program has been replaced since it started; corral upgrade runs the new one");
  if (const std::string missing = mount.supervisor_missing.value_or(""); !missing.empty())
    text += line("Supervisor", "none, so a crash ends the mount and kills no jobs: " + missing);
  if (const std::string missing = mount.missing_sync.value_or(""); !missing.empty()) text += line("Warning", missing);
  if (!mount.tracks_files.value_or(true))
    text += line("Mappings",
                 "a mapping can get SIGBUS in bytes that a running write is adding; to prevent that, mount as root and "
                 "without writeback_cache, and mount again after an upgrade from 0.4.0");
  if (!mount.dead_descriptors.empty())
    text += line("Dead descriptors",
                 describe_dead_descriptors(mount.dead_descriptors) + " get EIO until they reopen their files");
  if (mount.withdrawn) text += line("Withdrawn", mount.withdraw_reason);
  if (const reports::Losses& lost = mount.lost_changes; lost.files != 0 || lost.overflowed)
    text += line("Lost changes", fmt::format("{}{} file(s) may have lost changes; see corral lost",
                                             lost.overflowed ? "more than " : "", lost.files));
  if (const auto dropped = mount.log_lines_dropped; dropped != 0)
    text += line("Log", fmt::format("{} dropped, because the log was not being read",
                                    counted(dropped, "line was", "lines were")));
  text += describe_paths(mount);
  text += describe_insight(mount);
  // The paths have lines of their own. The disk shows two more kinds for all nodes, and they follow the table.
  for (const reports::Condition& one : mount.conditions)
    if (one.kind != kDownPath.start && (!seen || (one.kind != kLossyLink.start && one.kind != kPendingSettings.start)))
      text += line("Warning", one.detail);
  if (mount.frozen) text += line("Frozen", describe_freeze(*mount.frozen));
  if (mount.snapshot)
    text += line(mount.snapshot->is_running() ? "Snapshot" : "Last snapshot", describe_snapshot(*mount.snapshot));
  text += describe_waits(mount);
  for (const reports::ServiceStatus& one : mount.services.value_or(std::vector<reports::ServiceStatus>()))
    text += line("Service", describe_service(one));
  if (!mount.cluster) return text;
  const reports::Node& node = *mount.cluster;
  if (!node.ended.empty()) text += line("Membership", "ended: " + node.ended);
  if (node.member) text += line("Lease", node.serving ? "held" : "expired: requests are blocked");
  if (node.membership)
    text +=
        line("Own heartbeat", fmt::format("{:.0f} ms, at worst {:.0f} ms", 1000 * node.membership->heartbeat.seconds,
                                          1000 * node.membership->heartbeat.worst_seconds));
  text += line("Lock manager", node.lock_manager);
  if (node.membership)
    for (const reports::NotFenced& one : node.membership->not_fenced)
      text += line("Cannot fence", fmt::format("node {}: {}", node_in(one.slot), one.reason));
  text += describe_poor_links(node.poor_links);
  std::vector<std::string> recovering(node.not_recovered.size());
  std::ranges::transform(node.not_recovered, recovering.begin(), node_in);
  if (!recovering.empty()) text += line("In recovery", fmt::format("nodes {}", fmt::join(recovering, ", ")));
  return text;
}
}  // namespace

std::string describe_absent_voters(const cluster::Observation& seen) {
  std::vector<std::string> names = seen.absent_voters();
  if (names.empty()) return {};
  std::ranges::replace(names, std::string(), std::string("(a node whose slot was reused)"));
  return fmt::format("Absent, with a vote until they rejoin or corral node expel removes it: {}\n",
                     fmt::join(names, ", "));
}

std::string StatusReport::summary() const {
  if (lock_protocol.empty()) return "the disk was not read";
  if (!cluster) return "no cluster (" + lock_protocol + ")";
  const auto alone = std::ranges::find(cluster->nodes, NodeState::alone, &ObservedNode::state);
  if (alone != cluster->nodes.end())
    return fmt::format("A tool on {} has exclusive access to the volume", alone->slot.name);
  if (!cluster->any_node_alive()) return "No node is alive";
  if (!cluster->votes.quorate()) return "Not quorate";
  return stalls().empty() ? "Quorate" : "Quorate, but stalled";
}

std::string StatusReport::text() const {
  std::string text = fmt::format("Cluster status for {}: {}\n\n", lock_table.empty() ? device : lock_table, summary());
  text += line("Device", directory.empty() ? device : fmt::format("{} on {}", device, directory));
  for (const std::string& stall : stalls())
    text += line("Stalled", stall);
  if (mount) text += describe_mount(*mount, cluster);
  const int pid = absence ? absence->pid : hung_pid.value_or(0);
  if (!mount_error.empty())
    text += line("Mount process", pid != 0 ? fmt::format("{} ({})", pid, mount_error) : mount_error);
  if (absence) text += describe_poor_links(absence->poor_links);
  for (const std::string& problem : service_problems)
    text += line("Failover", problem);
  const std::vector<DamageText> damages = describe_damage(damage.value_or(reports::Damage()), directory, mount_root);
  for (std::size_t i = 0; i < damages.size(); ++i) {
    text += line(damages[i].fails_calls ? "Damage" : "Left for fsck", damages[i].found);
    if (i + 1 == damages.size() || damages[i + 1].advice != damages[i].advice)
      text += line("Remedy", damages[i].advice);
  }
  if (!cluster) return text;
  text += describe_cluster(*cluster) + '\n';
  std::vector<std::vector<std::string>> rows{
      {"Slot", "Member Name", "Status", "Journal", "Heartbeat", "Incarnation", "Address", "Latency (worst)"}};
  for (const ObservedNode& node : listed_nodes(*cluster)) {
    std::string status = words_for(node.state);
    if (std::ranges::find(local, node.slot.member()) != local.end() && node.alive()) status += ", Local";
    // It hangs, or its host is down and was not fenced.
    if (node.state == NodeState::not_recovered && node.admitted.value_or(false)) status += ", May still write";
    if (node.alive() && node.slot.health < 100) status += fmt::format(", Health {}", node.slot.health);
    const std::size_t id = node.slot.id.value;
    const bool in_slot = node.slot.state != cluster::SlotState::free;
    rows.push_back({fmt::format("{}", id), node.slot.name.empty() ? "-" : node.slot.name, status,
                    id < journals.size() ? std::string(name_of(journals[id])) : "none",
                    in_slot ? fmt::format("{:.1f}s", std::chrono::duration<double>(node.silence).count()) : "-",
                    fmt::format("{:x}", node.slot.incarnation.value), describe_endpoint(node.slot),
                    describe_latency(node)});
  }
  text +=
      text_table(rows) + describe_releases(*cluster) + describe_absent_voters(*cluster) + describe_warnings(*cluster);
  if (cluster->header.device_changed_ms != 0)
    text += fmt::format("Warning: {}\n", cluster::describe_device_change(cluster->header.device_changed_ms, device));
  if (!cluster->header.expelled.empty())
    text += fmt::format("Expelled, until corral node admit: {}\n", fmt::join(cluster->header.expelled, ", "));
  for (const ObservedNode& node : cluster->nodes)
    if (node.waits_for_operator())
      text += fmt::format(
          "Waiting for an operator: make sure that node {0} is off, or cut off from the disk, then: corral fence ack "
          "{1} {0}\n",
          node.slot.name, device);
  for (const std::string& problem : cluster->problems)
    text += fmt::format("Problem: {}\n", problem);
  return text;
}

}  // namespace corral
