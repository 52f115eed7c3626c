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
#include "dlm/cluster/net/address.h"
#include "dlm/cluster/program_version.h"
#include "fs/mount/console/mount_report.h"
#include "fs/mount/insight/cluster_activity.h"
#include "fs/mount/insight/cluster_locks.h"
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
  json addresses = json::array();
  for (const cluster::Address& address : slot.addresses)
    addresses.push_back(cluster::describe_address(address));
  json hears = json::array();
  for (std::uint32_t i = 0; i < cluster::kSlots; ++i)
    if (slot.hears[i]) hears.push_back(i);
  json shown = {{"slot", slot.id.value},
                {"name", slot.name},
                {"incarnation", slot.incarnation.value},
                {"state", name_of(node.state)},
                {"local", local},
                {"addresses", std::move(addresses)},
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
  if (node.admitted) shown["may_write"] = *node.admitted;
  if (slot.state != cluster::SlotState::free && !slot.alone) shown["release"] = cluster::release_of(slot);
  if (slot.rules >= cluster::kRulesOfSettings)
    shown.update({{"mount_options", slot.settings.mount_options},
                  {"needs_mount", slot.settings.needs_mount},
                  {"failure_timeout_ms", slot.settings.timeout_ms}});
  shown["waits_for_operator"] = node.waits_for_operator();
  return shown;
}

json to_json(const cluster::Observation& seen, const std::vector<Member>& local) {
  json nodes = json::array();
  for (const ObservedNode& node : seen.nodes)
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
  if (!mount.is_object() || mount.value("withdrawn", true)) return false;
  const auto member = mount.find("cluster");
  return member == mount.end() || member->is_null() ||
         (member->value("member", false) && member->value("serving", false));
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
  if (by_mount && !mount_is_well()) return status_exit::kNotMember;
  if ((!cluster || (cluster->any_node_alive() && cluster->votes.quorate())) && !stalls().empty())
    return status_exit::kStalled;
  const int of_services = service_problems.empty() ? status_exit::kWell : status_exit::kServices;
  const int when_serving = damage.is_object() && damage.value("count", 0) != 0 ? status_exit::kDamaged : of_services;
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
                 {"damage", damage},
                 {"service_problems", service_problems},
                 {"exit_code", exit_code()}};
  if (cluster) report["cluster"]["network_warnings"] = network_warnings(*cluster);
  if (cluster) report["cluster"]["differences"] = difference_warnings(*cluster);
  if (directory.empty()) return report;
  report["directory"] = directory;
  report["own_slot"] = own ? json(own->node.value) : json();
  report["mount"] = mount;
  if (!mount_error.empty()) report["mount_error"] = mount_error;
  if (hung_pid) report["hung_pid"] = *hung_pid;
  if (absence.is_object()) report["absence"] = absence;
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

std::string describe_freeze(const json& frozen) {
  const auto node = frozen.find("node");
  const auto slot = frozen.find("slot");
  std::string freezer = "another node";
  if (frozen.value("here", false)) {
    freezer = "this mount";
  } else if (node != frozen.end() && node->is_string()) {
    freezer = fmt::format("node {}", node->get<std::string>());
  } else if (slot != frozen.end() && slot->is_number()) {
    freezer = fmt::format("the node in slot {}", slot->get<std::uint32_t>());
  }
  const auto since = static_cast<std::time_t>(frozen.value("since", std::int64_t{0}));
  std::string until;
  if (const auto end = frozen.find("until"); end != frozen.end() && end->is_number())
    until = fmt::format(", or until {:%H:%M:%S}", fmt::localtime(static_cast<std::time_t>(end->get<std::int64_t>())));
  return fmt::format("by {}, since {:%Y-%m-%d %H:%M:%S}: writes block until corral thaw{}", freezer,
                     fmt::localtime(since), until);
}

std::string describe_holders_of(const json& waiting) {
  const json holders = waiting.value("holders", json::array());
  if (holders.empty()) return {};
  const std::string path = waiting.value("path", "");
  const std::size_t more = holders.size() - 1 + waiting.value("more_holders", std::size_t{0});
  return fmt::format("; {} is held by {}{}{}", path.empty() ? "the lock" : "the lock on " + path,
                     holder_in_words(holders.front()), more != 0 ? fmt::format(", and {} more", more) : "",
                     waiting.value("deadlock", false) ? "; this is a deadlock between nodes" : "");
}

/// What the mount has learned about the volume's space and the other nodes.
std::string describe_insight(const json& mount) {
  std::string text;
  const std::string directory = mount.value("directory", "");
  if (const json space = mount.value("space", json::object()); space.contains("size_bytes")) {
    const auto size = space.value("size_bytes", std::uint64_t{0});
    const auto free = space.value("free_bytes", std::uint64_t{0});
    text += line("Space", fmt::format("{} free of {}", describe_bytes(free), describe_bytes(size)));
    if (space.value("low", false))
      text += line("Warning", fmt::format("the volume is nearly full; see corral df --deleted {}", directory));
  }
  for (const json& one : mount.value("contended", json::array()))
    if (one.value("sustained", false))
      text += line("Contention", fmt::format("{} keeps moving between nodes; see corral top --cluster {}",
                                             contended_in_words(one), directory));
  for (const json& one : mount.value("absent", json::array()))
    if (const std::string reason = one.value("reason", ""); !reason.empty())
      text += line("Not rejoined", fmt::format("node {}: {}", one.value("node", ""), reason));
  return text;
}

std::string describe_waits(const json& mount) {
  std::string text;
  for (const json& one : mount.value("waiting", json::array()))
    text += line("Waiting", fmt::format("process {} ({}) for {} s{}{}", one.value("process", 0u), one.value("name", ""),
                                        one.value("for_ms", std::int64_t{0}) / 1000, describe_awaited(one),
                                        describe_holders_of(one)));
  if (const auto more = mount.value("waiting_left_out", 0u); more > 0)
    text += line("Waiting", fmt::format("{} more {}", more, more == 1 ? "process" : "processes"));
  if (!text.empty()) text += line("See also", fmt::format("corral locks --cluster {}", mount.value("directory", "")));
  return text;
}

std::string describe_service(const json& one) {
  const std::string node = one.value("node", "");
  const std::string trouble = one.value("trouble", "");
  const auto standby =
      one.value("enabled", false) ? one.value("standby", std::vector<std::string>()) : std::vector<std::string>();
  return fmt::format("{}: {}{}{}{}{}{}", one.value("name", ""), one.value("state", ""), node.empty() ? "" : " on ",
                     node, standby.empty() ? "" : "; standby: ", fmt::join(standby, ", "),
                     trouble.empty() ? "" : "; here: " + trouble);
}

std::string describe_poor_links(const json& node) {
  std::string text;
  for (const json& one : node.value("poor_links", json::array()))
    text += line("Poor link", one.value("trouble", ""));
  return text;
}

std::string describe_paths(const json& mount) {
  std::string text;
  std::map<std::string, int> usable;
  for (const json& path : mount.value("paths", json::array())) {
    const std::string failure = path.value("failure", "");
    const bool up = path.value("up", false);
    usable[path.value("device", "")] += up ? 1 : 0;
    const char* trouble = failure.empty() ? "not registered" : "down";
    text += line("Path", fmt::format("{} of {}: {} ({})", path.value("path", ""), path.value("device", ""),
                                     up ? "up" : trouble, failure.empty() ? path.value("state", "") : failure));
  }
  for (const auto& [device, paths] : usable)
    if (paths < 2) text += line("Warning", fmt::format("{} has no redundancy; usable paths: {}", device, paths));
  return text;
}

std::string describe_mount(const json& mount, const std::optional<cluster::Observation>& seen) {
  const auto node_in = [&seen](std::uint32_t slot) {
    const ObservedNode* node = seen ? seen->find(NodeId(slot)) : nullptr;
    return node != nullptr ? fmt::format("{} (slot {})", node->slot.name, slot) : fmt::format("{}", slot);
  };
  std::string text = line("Mount process", fmt::format("{}", mount.value("pid", 0)));
  if (const std::string options = mount.value("options", ""); !options.empty()) text += line("Options", options);
  if (mount.value("program_replaced", false))
    text += line("Warning", "the mount's program has been replaced since it started; corral upgrade runs the new one");
  if (const std::string missing = mount.value("supervisor_missing", ""); !missing.empty())
    text += line("Supervisor", "none, so a crash ends the mount and kills no jobs: " + missing);
  if (const std::string missing = mount.value("missing_sync", ""); !missing.empty()) text += line("Warning", missing);
  if (!mount.value("tracks_files", true))
    text += line("Mappings",
                 "a mapping can get SIGBUS in bytes that a running write is adding; to prevent that, mount as root and "
                 "without writeback_cache, and mount again after an upgrade from 0.4.0");
  if (const json holders = mount.value("dead_descriptors", json::array()); !holders.empty())
    text += line("Dead descriptors", describe_dead_descriptors(holders) + " get EIO until they reopen their files");
  if (mount.value("withdrawn", false)) text += line("Withdrawn", mount.value("withdraw_reason", ""));
  if (const json lost = mount.value("lost_changes", json::object());
      lost.value("files", 0) != 0 || lost.value("overflowed", false))
    text +=
        line("Lost changes", fmt::format("{}{} file(s) may have lost changes; see corral lost",
                                         lost.value("overflowed", false) ? "more than " : "", lost.value("files", 0)));
  if (const auto dropped = mount.value("log_lines_dropped", std::uint64_t{0}); dropped != 0)
    text += line("Log", fmt::format("{} dropped, because the log was not being read",
                                    counted(dropped, "line was", "lines were")));
  text += describe_paths(mount);
  text += describe_insight(mount);
  if (const auto frozen = mount.find("frozen"); frozen != mount.end() && frozen->is_object())
    text += line("Frozen", describe_freeze(*frozen));
  text += describe_waits(mount);
  for (const json& one : mount.value("services", json::array()))
    text += line("Service", describe_service(one));
  const auto member = mount.find("cluster");
  if (member == mount.end() || !member->is_object()) return text;
  const std::string ended = member->value("ended", "");
  if (!ended.empty()) text += line("Membership", "ended: " + ended);
  if (member->value("member", false))
    text += line("Lease", member->value("serving", false) ? "held" : "expired: requests are blocked");
  if (const auto beat = member->find("heartbeat"); beat != member->end())
    text += line("Own heartbeat", fmt::format("{:.0f} ms, at worst {:.0f} ms", 1000 * beat->value("seconds", 0.0),
                                              1000 * beat->value("worst_seconds", 0.0)));
  text += line("Lock manager", member->value("lock_manager", "-"));
  const auto not_fenced = member->find("not_fenced");
  if (not_fenced != member->end())
    for (const json& one : *not_fenced)
      text += line("Cannot fence", fmt::format("node {}: {}", node_in(one.value("slot", 0u)), one.value("reason", "")));
  text += describe_poor_links(*member);
  std::vector<std::string> recovering;
  for (const json& slot : member->value("not_recovered", json::array()))
    recovering.push_back(node_in(slot.get<std::uint32_t>()));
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
  if (mount.is_object()) text += describe_mount(mount, cluster);
  const int pid = absence.is_object() ? absence.value("pid", 0) : hung_pid.value_or(0);
  if (!mount_error.empty())
    text += line("Mount process", pid != 0 ? fmt::format("{} ({})", pid, mount_error) : mount_error);
  if (absence.is_object()) text += describe_poor_links(absence);
  for (const std::string& problem : service_problems)
    text += line("Failover", problem);
  const std::vector<DamageText> damages = describe_damage(damage, directory, mount_root);
  for (std::size_t i = 0; i < damages.size(); ++i) {
    text += line(damages[i].fails_calls ? "Damage" : "Left for fsck", damages[i].found);
    if (i + 1 == damages.size() || damages[i + 1].advice != damages[i].advice)
      text += line("Remedy", damages[i].advice);
  }
  if (!cluster) return text;
  text += describe_cluster(*cluster) + '\n';
  std::vector<std::vector<std::string>> rows{
      {"Slot", "Member Name", "Status", "Journal", "Heartbeat", "Incarnation", "Address", "Latency (worst)"}};
  for (const ObservedNode& node : cluster->nodes) {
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
