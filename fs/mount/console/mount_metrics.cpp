#include "fs/mount/console/mount_metrics.h"

#include <algorithm>
#include <cmath>
#include <set>
#include <string_view>

#include <fmt/format.h>

#include "fs/mount/insight/conditions.h"

namespace corral {

namespace {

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

void add_gauge(std::string& out, const char* name, const char* help, auto value) {
  head(out, name, "gauge", help);
  // The plus turns a bool into 0 or 1.
  out += fmt::format("{} {}\n", name, nlohmann::json(+value).dump());
}

void add_counter(std::string& out, const char* name, const char* help, std::uint64_t value) {
  head(out, name, "counter", help);
  out += fmt::format("{}_total {}\n", name, value);
}

void add_liveness(std::string& out, const reports::Status& status) {
  add_gauge(out, "corral_withdrawn", "1 if the mount has withdrawn and fails all requests", status.withdrawn);
  if (!status.cluster) return;
  add_gauge(out, "corral_member", "1 while the node is a member of its cluster", status.cluster->member);
  add_gauge(out, "corral_serving", "1 while the node's lease is valid", status.cluster->serving);
}

void add_rejoins(std::string& out, std::uint64_t rejoins) {
  add_counter(out, "corral_rejoins", "Rejoins of this node after a fence or crash", rejoins);
}

void add_states(std::string& out, const reports::Status& status, const reports::Membership* membership) {
  add_liveness(out, status);
  if (membership != nullptr) {
    add_gauge(out, "corral_leader", "1 if the node is the leader", membership->leader);
    add_gauge(out, "corral_view", "Number of the view", membership->view);
  }
  if (status.cluster) add_gauge(out, "corral_slot", "Number of the node's slot and journal", status.cluster->slot);
  if (status.damage) {
    add_gauge(out, "corral_damaged_objects", "Entries in the volume's record of damage that fail calls",
              status.damage->count);
    add_gauge(out, "corral_damage_leftovers", "1 if damage has left blocks or inodes for fsck",
              status.damage->has_leftovers);
  }
  add_gauge(out, "corral_lost_files", "Files that may have lost changes in a fence, a crash or a failed write-back",
            status.lost_changes.files);
  if (membership != nullptr) {
    const reports::Heartbeat& heartbeat = membership->heartbeat;
    add_gauge(out, "corral_heartbeat_seconds", "Latency of the last heartbeat", heartbeat.seconds);
    add_gauge(out, "corral_heartbeat_recent_worst_seconds", "Worst heartbeat latency of the last one to two minutes",
              heartbeat.recent_worst_seconds);
    add_gauge(out, "corral_heartbeat_worst_seconds", "Worst heartbeat latency since the join or upgrade",
              heartbeat.worst_seconds);
    add_gauge(out, "corral_heartbeat_slow", "1 if a recent heartbeat took an eighth of the failure timeout",
              heartbeat.slow);
  }
  if (status.space) {
    add_gauge(out, "corral_size_bytes", "Size of the volume", status.space->size_bytes);
    add_gauge(out, "corral_free_bytes", "Free space of the volume", status.space->free_bytes);
    add_gauge(out, "corral_space_low", "1 if the volume is nearly full", status.space->low);
  }
  add_counter(out, "corral_log_lines_dropped", "Lines that a stalled log did not take", status.log_lines_dropped);
  add_rejoins(out, status.rejoins);
  if (status.cluster)
    add_gauge(out, "corral_nodes_not_recovered", "Dead nodes whose journals are not replayed yet",
              status.cluster->not_recovered.size());
}

void add_conditions(std::string& out, const reports::Status& status) {
  const auto count = [&status](ConditionKind kind) {
    return std::ranges::count_if(status.conditions,
                                 [kind](const reports::Condition& one) { return one.here && one.kind == kind.start; });
  };
  add_gauge(out, "corral_full_quotas", "Quotas that this node's writers have run into, and that are still full",
            count(kFullQuota));
  add_gauge(out, "corral_cache_small", "1 while the node keeps reading metadata that its cache had to drop",
            count(kSmallCache));
  if (!status.cluster) return;
  add_gauge(out, "corral_lossy_links", "Members to which this node's link loses packets", count(kLossyLink));
  add_gauge(out, "corral_disk_slow", "1 while this node's heartbeats take far longer than other members', or are slow",
            count(kSlowDisk));
  add_gauge(out, "corral_settings_pending", "1 if a change of the mount options waits for this node's next mount",
            count(kPendingSettings));
}

void add_gauges(std::string& out, const reports::Counters& counters) {
  add_gauge(out, "corral_requests_running", "FUSE requests in flight", counters.running);
  add_gauge(out, "corral_glocks", "Glocks in memory", counters.glocks.held);
  if (counters.locks) add_gauge(out, "corral_locks", "Lock manager locks held", counters.locks->held);
  if (counters.journal)
    add_gauge(out, "corral_journal_free_blocks", "Free blocks of the log", counters.journal->free_log_blocks);
  add_gauge(out, "corral_cache_bytes", "Size of the metadata cache", counters.cache.bytes);
  add_gauge(out, "corral_cache_limit_bytes", "Limit of the metadata cache", counters.cache.limit_bytes);
  add_gauge(out, "corral_inodes_awake", "Inodes in memory", counters.inodes.awake);
  add_gauge(out, "corral_inodes_resting", "Inodes that only the kernel caches", counters.inodes.resting);
  add_gauge(out, "corral_longest_turn_seconds",
            "Most CPU time for which the event loop has kept timers, such as the heartbeat's, waiting",
            counters.longest_turn_seconds);
}

void add_counters(std::string& out, const reports::Counters& counters) {
  add_counter(out, "corral_errors", "FUSE requests that failed", counters.errors);
  add_counter(out, "corral_deadlocks", "Reads that failed with EIO to end a deadlock in the kernel",
              counters.deadlocks);
  add_counter(out, "corral_blocked_opens", "Opens of the mount process that an on-access scanner or IMA blocked",
              counters.blocked_opens);
  add_counter(out, "corral_read_bytes", "Bytes of file data read through FUSE", counters.bytes_read);
  add_counter(out, "corral_written_bytes", "Bytes of file data written through FUSE", counters.bytes_written);
  add_counter(out, "corral_cache_rereads", "Metadata blocks read again because the cache was full, estimated",
              counters.cache.rereads);
  add_counter(out, "corral_glock_hits", "Glock acquisitions served from the cache", counters.glocks.hits);
  add_counter(out, "corral_glock_waits", "Operations that had to wait for a glock", counters.glocks.waits);
  add_counter(out, "corral_glock_promotes", "Glock requests sent to the lock manager", counters.glocks.promotes);
  add_counter(out, "corral_glock_demotes", "Glock demotes", counters.glocks.demotes);
  add_counter(out, "corral_glock_callbacks", "Blocking callbacks from other nodes", counters.glocks.callbacks);
  if (const auto& locks = counters.locks) {
    add_counter(out, "corral_local_lock_operations", "Lock operations mastered on this node", locks->local_operations);
    add_counter(out, "corral_remote_lock_operations", "Lock operations mastered on other nodes",
                locks->remote_operations);
  }
  if (const auto& journal = counters.journal) {
    add_counter(out, "corral_journal_transactions", "Transactions", journal->transactions);
    add_counter(out, "corral_journal_commits", "Log flushes, each of which commits a batch of transactions",
                journal->flushes);
    add_counter(out, "corral_device_flushes", "Flushes of the device's cache", journal->device_flushes);
    add_counter(out, "corral_journal_logged_blocks", "Blocks written to the log", journal->logged_blocks);
    add_counter(out, "corral_journal_revokes", "Revokes written to the log", journal->revokes);
    add_counter(out, "corral_journal_written_in_place", "Metadata blocks written in place", journal->written_in_place);
    add_counter(out, "corral_journal_space_waits", "Transactions that waited for log space", journal->waits_for_space);
  }
}

void add_latencies(std::string& out, const reports::Counters& counters) {
  constexpr const char* kName = "corral_request_seconds";
  head(out, kName, "histogram", "Latency of FUSE requests, by opcode");
  for (const auto& [kind, request] : counters.requests) {
    std::uint64_t sum = 0;
    int power = 0;
    for (const std::uint64_t bucket : request.latency_log2_us) {
      sum += bucket;
      out += fmt::format("{}_bucket{{kind=\"{}\",le=\"{}\"}} {}\n", kName, label(kind), std::ldexp(1e-6, power++), sum);
    }
    out += fmt::format("{}_bucket{{kind=\"{}\",le=\"+Inf\"}} {}\n", kName, label(kind), sum);
    out += fmt::format("{}_count{{kind=\"{}\"}} {}\n", kName, label(kind), sum);
    out += fmt::format("{}_sum{{kind=\"{}\"}} {}\n", kName, label(kind), static_cast<double>(request.total_us) / 1e6);
  }
}

void add_expired_waits(std::string& out, const reports::Counters& counters) {
  head(out, "corral_expired_waits", "counter", "Waits for the kernel that gave up, and may have allowed a wrong read");
  for (const auto& [wait, count] : counters.expired_waits)
    out += fmt::format("corral_expired_waits_total{{wait=\"{}\"}} {}\n", label(wait), count);
}

void add_paths(std::string& out, const std::vector<reports::DiskPath>& paths) {
  if (paths.empty()) return;
  head(out, "corral_path_up", "gauge", "1 if the path reaches the disk and is registered under this node's key");
  for (const reports::DiskPath& path : paths)
    out += fmt::format("corral_path_up{{device=\"{}\",path=\"{}\"}} {}\n", label(path.device), label(path.path),
                       path.up ? 1 : 0);
}

void add_cluster(std::string& out, const reports::Status& status, const reports::Membership* membership) {
  if (status.release) {
    head(out, "corral_release", "info", "The release that this node runs");
    out += fmt::format("corral_release_info{{release=\"{}\"}} 1\n", label(*status.release));
  }
  add_gauge(out, "corral_frozen", "1 while the volume is frozen", status.frozen.has_value());
  // After a crash the count of rejoins begins again, so a scrape may never see it rise.
  add_gauge(out, "corral_last_rejoin_timestamp_seconds", "The Unix time of this node's last rejoin, or 0",
            status.last_rejoin_seconds);
  if (membership == nullptr) return;
  std::set<std::string> releases;
  for (const reports::ViewMember& member : membership->members)
    releases.insert(member.release);
  add_gauge(out, "corral_members", "Members of the cluster", membership->members.size());
  add_gauge(out, "corral_member_releases", "Different releases among the members", releases.size());
  add_gauge(out, "corral_nodes_absent", "Nodes that have failed and not rejoined", status.absent.size());
  add_gauge(out, "corral_contended_files", "Files that have kept moving between this node and others for 10 s",
            std::ranges::count_if(status.contended, &reports::Contended::sustained));
}

void add_snapshot(std::string& out, const std::optional<reports::Snapshot>& snapshot) {
  add_gauge(out, "corral_snapshot_running", "1 while a node has a snapshot of the volume",
            snapshot && snapshot->is_running());
  add_gauge(out, "corral_snapshot_failed", "1 if the last snapshot has ended before its user was done",
            snapshot && snapshot->has_failed());
  if (!snapshot) return;
  head(out, "corral_snapshot", "info", "The node of the running or last snapshot, and the cause of its end");
  out += fmt::format("corral_snapshot_info{{node=\"{}\",cause=\"{}\"}} 1\n", label(snapshot->node),
                     label(snapshot->cause));
  add_gauge(out, "corral_snapshot_store_bytes", "Old data in that snapshot's store", snapshot->stored_bytes);
  add_gauge(out, "corral_snapshot_store_limit_bytes", "The size at which that snapshot fails", snapshot->limit_bytes);
}

void add_waits(std::string& out, const reports::Counters& counters) {
  head(out, "corral_wait_seconds", "counter",
       "Time that requests have waited for the disk, for locks or for the journal");
  for (const auto& [kind, seconds] : counters.wait_seconds)
    out += fmt::format("corral_wait_seconds_total{{kind=\"{}\"}} {}\n", kind, nlohmann::json(seconds).dump());
}

void add_services(std::string& out, const reports::Status& status) {
  if (status.service_problems)
    add_gauge(out, "corral_service_problems", "Reasons why a service does not run or could not fail over",
              status.service_problems->size());
  if (!status.services || status.services->empty()) return;
  const auto add = [&](const char* name, const char* help, auto value) {
    head(out, name, "gauge", help);
    for (const reports::ServiceStatus& service : *status.services)
      out += fmt::format("{}{{service=\"{}\"}} {}\n", name, label(service.name), value(service));
  };
  add("corral_service_here", "1 if this node runs the service",
      [](const auto& service) { return service.here ? 1 : 0; });
  add("corral_service_running", "1 if the service runs on any node, and has passed its first check",
      [](const auto& service) { return service.shared.state == "running" ? 1 : 0; });
  add("corral_service_standby_nodes", "Nodes that could take the service over",
      [](const auto& service) { return service.shared.standby.size(); });
}
}  // namespace

std::string open_metrics(const reports::Status& status, const reports::Counters& counters) {
  std::string out;
  head(out, "corral_mount", "info", "The mount");
  out +=
      fmt::format("corral_mount_info{{device=\"{}\",directory=\"{}\",lock_table=\"{}\",lock_protocol=\"{}\"}} 1\n",
                  label(status.device), label(status.directory), label(status.lock_table), label(status.lock_protocol));
  const reports::Membership* membership =
      status.cluster && status.cluster->membership ? &*status.cluster->membership : nullptr;
  add_states(out, status, membership);
  add_paths(out, status.paths);
  add_gauge(out, "corral_stalls", "Reasons why requests block", status.stalls.size());
  add_cluster(out, status, membership);
  add_snapshot(out, status.snapshot);
  add_conditions(out, status);
  add_services(out, status);
  add_gauges(out, counters);
  add_counters(out, counters);
  add_expired_waits(out, counters);
  add_waits(out, counters);
  add_latencies(out, counters);
  out += "# EOF\n";
  return out;
}

std::string open_metrics_of_lost_life(std::uint64_t rejoins) {
  std::string out;
  add_liveness(out, {.withdrawn = true, .cluster = reports::Node()});
  add_rejoins(out, rejoins);
  return out + "# EOF\n";
}

}  // namespace corral
