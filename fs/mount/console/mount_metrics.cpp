#include "fs/mount/console/mount_metrics.h"

#include <algorithm>
#include <cmath>
#include <set>
#include <span>
#include <string_view>
#include <vector>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

namespace corral {

namespace {
using nlohmann::json;

/// A value of the report and the family that it becomes; `path` names it within the report ("/glocks/hits").
struct Family {
  const char* name;
  const char* path;
  const char* help;
};

constexpr Family kCounters[] = {
    {"corral_errors", "/errors", "FUSE requests that failed"},
    {"corral_deadlocks", "/deadlocks", "Reads that failed with EIO to end a deadlock in the kernel"},
    {"corral_blocked_opens", "/blocked_opens", "Opens of the mount process that an on-access scanner or IMA blocked"},
    {"corral_read_bytes", "/bytes_read", "Bytes of file data read through FUSE"},
    {"corral_written_bytes", "/bytes_written", "Bytes of file data written through FUSE"},
    {"corral_glock_hits", "/glocks/hits", "Glock acquisitions served from the cache"},
    {"corral_glock_waits", "/glocks/waits", "Operations that had to wait for a glock"},
    {"corral_glock_promotes", "/glocks/promotes", "Glock requests sent to the lock manager"},
    {"corral_glock_demotes", "/glocks/demotes", "Glock demotes"},
    {"corral_glock_callbacks", "/glocks/callbacks", "Blocking callbacks from other nodes"},
    {"corral_local_lock_operations", "/locks/local_operations", "Lock operations mastered on this node"},
    {"corral_remote_lock_operations", "/locks/remote_operations", "Lock operations mastered on other nodes"},
    {"corral_journal_transactions", "/journal/transactions", "Transactions"},
    {"corral_journal_commits", "/journal/flushes", "Log flushes, each of which commits a batch of transactions"},
    {"corral_device_flushes", "/journal/device_flushes", "Flushes of the device's cache"},
    {"corral_journal_logged_blocks", "/journal/logged_blocks", "Blocks written to the log"},
    {"corral_journal_revokes", "/journal/revokes", "Revokes written to the log"},
    {"corral_journal_written_in_place", "/journal/written_in_place", "Metadata blocks written in place"},
    {"corral_journal_space_waits", "/journal/waits_for_space", "Transactions that waited for log space"},
};

constexpr Family kGauges[] = {
    {"corral_requests_running", "/running", "FUSE requests in flight"},
    {"corral_glocks", "/glocks/held", "Glocks in memory"},
    {"corral_locks", "/locks/held", "Lock manager locks held"},
    {"corral_journal_free_blocks", "/journal/free_log_blocks", "Free blocks of the log"},
    {"corral_cache_bytes", "/cache/bytes", "Size of the metadata cache"},
    {"corral_cache_limit_bytes", "/cache/limit_bytes", "Limit of the metadata cache"},
    {"corral_inodes_awake", "/inodes/awake", "Inodes in memory"},
    {"corral_inodes_resting", "/inodes/resting", "Inodes that only the kernel caches"},
    {"corral_longest_turn_seconds", "/longest_turn_seconds",
     "Most CPU time for which the event loop has kept timers, such as the heartbeat's, waiting"},
};

constexpr Family kStates[] = {
    {"corral_withdrawn", "/withdrawn", "1 if the mount has withdrawn and fails all requests"},
    {"corral_member", "/cluster/member", "1 while the node is a member of its cluster"},
    {"corral_serving", "/cluster/serving", "1 while the node's lease is valid"},
    {"corral_leader", "/cluster/leader", "1 if the node is the leader"},
    {"corral_view", "/cluster/view", "Number of the view"},
    {"corral_slot", "/cluster/slot", "Number of the node's slot and journal"},
    {"corral_damaged_objects", "/damage/count", "Entries in the volume's record of damage that fail calls"},
    {"corral_damage_leftovers", "/damage/has_leftovers", "1 if damage has left blocks or inodes for fsck"},
    {"corral_lost_files", "/lost_changes/files",
     "Files that may have lost changes in a fence, a crash or a failed write-back"},
    {"corral_heartbeat_seconds", "/cluster/heartbeat/seconds", "Latency of the last heartbeat"},
    {"corral_heartbeat_recent_worst_seconds", "/cluster/heartbeat/recent_worst_seconds",
     "Worst heartbeat latency of the last one to two minutes"},
    {"corral_heartbeat_worst_seconds", "/cluster/heartbeat/worst_seconds",
     "Worst heartbeat latency since the join or upgrade"},
    {"corral_heartbeat_slow", "/cluster/heartbeat/slow",
     "1 if a recent heartbeat took an eighth of the failure timeout"},
    {"corral_size_bytes", "/space/size_bytes", "Size of the volume"},
    {"corral_free_bytes", "/space/free_bytes", "Free space of the volume"},
    {"corral_space_low", "/space/low", "1 if the volume is nearly full"},
};

constexpr Family kStatusCounters[] = {
    {"corral_log_lines_dropped", "/log_lines_dropped", "Lines that a stalled log did not take"},
    {"corral_rejoins", "/rejoins", "Rejoins of this node after a fence or crash"},
};

/// Backslashes, quotes and line ends are written as OpenMetrics wants them in labels.
std::string label(std::string_view text) {
  std::string escaped;
  for (char character : text) {
    if (character == '\n') {
      escaped += "\\n";
      continue;
    }
    if (character == '\\' || character == '"') escaped += '\\';
    escaped += character;
  }
  return escaped;
}

void head(std::string& out, const char* name, const char* type, const char* help) {
  out += fmt::format("# TYPE {} {}\n# HELP {} {}\n", name, type, name, help);
}

void add_values(std::string& out, std::span<const Family> families, const char* type, const json& report) {
  const bool counts = std::string_view(type) == "counter";
  for (const Family& family : families) {
    const json::json_pointer path(family.path);
    if (!report.contains(path)) continue;
    const json& value = report.at(path);
    head(out, family.name, type, family.help);
    out += fmt::format("{}{} {}\n", family.name, counts ? "_total" : "",
                       value.is_boolean() ? std::to_string(static_cast<int>(value.get<bool>())) : value.dump());
  }
}

/// The report's buckets are powers of two of microseconds: bucket n counts what took less than 2^n us.
void add_latencies(std::string& out, const json& requests) {
  constexpr const char* kName = "corral_request_seconds";
  head(out, kName, "histogram", "Latency of FUSE requests, by opcode");
  for (const auto& [kind, request] : requests.items()) {
    std::uint64_t sum = 0;
    int power = 0;
    for (const json& bucket : request.at("latency_log2_us")) {
      sum += bucket.get<std::uint64_t>();
      out += fmt::format("{}_bucket{{kind=\"{}\",le=\"{}\"}} {}\n", kName, label(kind), std::ldexp(1e-6, power++), sum);
    }
    out += fmt::format("{}_bucket{{kind=\"{}\",le=\"+Inf\"}} {}\n", kName, label(kind), sum);
    out += fmt::format("{}_count{{kind=\"{}\"}} {}\n", kName, label(kind), sum);
    out += fmt::format("{}_sum{{kind=\"{}\"}} {}\n", kName, label(kind), request.at("total_us").get<double>() / 1e6);
  }
}

void add_expired_waits(std::string& out, const json& counters) {
  if (!counters.contains("expired_waits")) return;
  head(out, "corral_expired_waits", "counter", "Waits for the kernel that gave up, and may have allowed a wrong read");
  for (const auto& [wait, count] : counters.at("expired_waits").items())
    out += fmt::format("corral_expired_waits_total{{wait=\"{}\"}} {}\n", label(wait), count.dump());
}

void add_paths(std::string& out, const json& paths) {
  if (paths.empty()) return;
  head(out, "corral_path_up", "gauge", "1 if the path reaches the disk and is registered under this node's key");
  for (const json& path : paths)
    out += fmt::format("corral_path_up{{device=\"{}\",path=\"{}\"}} {}\n", label(path.value("device", "")),
                       label(path.value("path", "")), path.value("up", false) ? 1 : 0);
}

void add_stalls(std::string& out, const json& status) {
  if (!status.contains("stalls")) return;
  head(out, "corral_stalls", "gauge", "Reasons why requests block");
  out += fmt::format("corral_stalls {}\n", status.at("stalls").size());
}

void add_gauge(std::string& out, const char* name, const char* help, std::size_t value) {
  head(out, name, "gauge", help);
  out += fmt::format("{} {}\n", name, value);
}

void add_cluster(std::string& out, const json& status) {
  if (status.contains("release")) {
    head(out, "corral_release", "info", "The release that this node runs");
    out += fmt::format("corral_release_info{{release=\"{}\"}} 1\n", label(status.value("release", "")));
  }
  if (status.contains("frozen"))
    add_gauge(out, "corral_frozen", "1 while the volume is frozen", status.at("frozen").is_object() ? 1 : 0);
  // After a crash the count of rejoins begins again, so a scrape may never see it rise.
  if (status.contains("last_rejoin_seconds"))
    add_gauge(out, "corral_last_rejoin_timestamp_seconds", "The Unix time of this node's last rejoin, or 0",
              status.value("last_rejoin_seconds", std::int64_t{0}));
  const json::json_pointer members("/cluster/members");
  if (!status.contains(members)) return;
  std::set<std::string> releases;
  for (const json& member : status.at(members))
    releases.insert(member.value("release", ""));
  add_gauge(out, "corral_members", "Members of the cluster", status.at(members).size());
  add_gauge(out, "corral_member_releases", "Different releases among the members", releases.size());
  add_gauge(out, "corral_nodes_absent", "Nodes that have failed and not rejoined", status.at("absent").size());
  add_gauge(out, "corral_contended_files", "Files that have kept moving between this node and others for 10 s",
            std::ranges::count_if(status.at("contended"), [](const json& one) { return one.at("sustained") == true; }));
}

void add_waits(std::string& out, const json& counters) {
  if (!counters.contains("wait_seconds")) return;
  head(out, "corral_wait_seconds", "counter",
       "Time that requests have waited for the disk, for locks or for the journal");
  for (const auto& [kind, seconds] : counters.at("wait_seconds").items())
    out += fmt::format("corral_wait_seconds_total{{kind=\"{}\"}} {}\n", kind, seconds.dump());
}

void add_services(std::string& out, const json& status) {
  if (status.contains("service_problems")) {
    head(out, "corral_service_problems", "gauge", "Reasons why a service does not run or could not fail over");
    out += fmt::format("corral_service_problems {}\n", status.at("service_problems").size());
  }
  const json services = status.value("services", json::array());
  if (services.empty()) return;
  const auto add = [&](const char* name, const char* help, std::size_t (*value)(const json&)) {
    head(out, name, "gauge", help);
    for (const json& service : services)
      out += fmt::format("{}{{service=\"{}\"}} {}\n", name, label(service.value("name", "")), value(service));
  };
  add("corral_service_here", "1 if this node runs the service",
      [](const json& service) -> std::size_t { return service.value("here", false) ? 1 : 0; });
  add("corral_service_running", "1 if the service runs on any node, and has passed its first check",
      [](const json& service) -> std::size_t { return service.value("state", "") == "running" ? 1 : 0; });
  add("corral_service_standby_nodes", "Nodes that could take the service over",
      [](const json& service) { return service.value("standby", json::array()).size(); });
}
}  // namespace

std::string open_metrics(const json& status, const json& counters) {
  std::string out;
  head(out, "corral_mount", "info", "The mount");
  out += fmt::format("corral_mount_info{{device=\"{}\",directory=\"{}\",lock_table=\"{}\",lock_protocol=\"{}\"}} 1\n",
                     label(status.at("device").get<std::string>()), label(status.at("directory").get<std::string>()),
                     label(status.at("lock_table").get<std::string>()),
                     label(status.at("lock_protocol").get<std::string>()));
  add_values(out, kStates, "gauge", status);
  add_values(out, kStatusCounters, "counter", status);
  const json::json_pointer unrecovered("/cluster/not_recovered");
  if (status.contains(unrecovered)) {
    head(out, "corral_nodes_not_recovered", "gauge", "Dead nodes whose journals are not replayed yet");
    out += fmt::format("corral_nodes_not_recovered {}\n", status.at(unrecovered).size());
  }
  add_paths(out, status.value("paths", json::array()));
  add_stalls(out, status);
  add_cluster(out, status);
  add_services(out, status);
  add_values(out, kGauges, "gauge", counters);
  add_values(out, kCounters, "counter", counters);
  add_expired_waits(out, counters);
  add_waits(out, counters);
  add_latencies(out, counters.at("requests"));
  out += "# EOF\n";
  return out;
}

std::string open_metrics_of_lost_life(std::uint64_t rejoins) {
  std::string out;
  add_values(out, kStates, "gauge", {{"withdrawn", true}, {"cluster", {{"member", false}, {"serving", false}}}});
  add_values(out, kStatusCounters, "counter", {{"rejoins", rejoins}});
  return out + "# EOF\n";
}

}  // namespace corral
