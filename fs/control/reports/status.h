/// What a mount reports about itself: the replies to "status", "absence", "lost", "events" and "waiting-events".
#pragma once

#include "fs/control/reports/cluster.h"
#include "fs/control/reports/scrub.h"
#include "fs/control/reports/services.h"

namespace corral::reports {

struct PoorLink {
  std::string node{};
  std::uint64_t packet_bytes = 0;
  std::string trouble{};
};
JSON_KEYS(PoorLink, node, packet_bytes, trouble)

struct ViewMember {
  std::string node{};
  std::uint32_t slot = 0;
  std::string release{};
};
JSON_KEYS(ViewMember, node, slot, release)

struct Heartbeat {
  double seconds = 0;
  double recent_worst_seconds = 0;
  double worst_seconds = 0;
  bool slow = false;
};
JSON_KEYS(Heartbeat, seconds, recent_worst_seconds, worst_seconds, slow)

struct NotFenced {
  std::uint32_t slot = 0;
  std::string reason{};
};
JSON_KEYS(NotFenced, slot, reason)

struct Membership {
  std::uint64_t view = 0;
  bool leader = false;
  std::vector<ViewMember> members{};
  Heartbeat heartbeat{};
  std::vector<NotFenced> not_fenced{};
  bool cut_off = false;  ///< from the disk and from another member, which may have fenced this node
};
JSON_KEYS(Membership, view, leader, members, heartbeat, not_fenced, cut_off)

struct Node {
  std::uint32_t slot = 0;
  std::uint64_t incarnation = 0;
  bool member = false;
  bool serving = false;
  std::string lock_manager{};
  std::string ended{};
  std::vector<std::uint32_t> not_recovered{};
  std::vector<PoorLink> poor_links{};
  std::optional<Flat<Membership>> membership{};
};
JSON_KEYS(Node, slot, incarnation, member, serving, lock_manager, ended, not_recovered, poor_links, membership)

struct Freeze {
  bool here = false;
  std::int64_t since = 0;
  Nullable<std::int64_t> until{};
  Nullable<std::uint32_t> slot{};  ///< null if it is not known which node has frozen the volume, or is about to
  Nullable<std::string> node{};    ///< likewise
};
JSON_KEYS(Freeze, here, since, until, slot, node)

/// The running snapshot, or the last one that the mount has seen.
struct Snapshot {
  std::string node{};
  std::int64_t since = 0;
  std::uint64_t stored_bytes = 0;
  std::uint64_t limit_bytes = 0;
  std::string cause{};   ///< of its end, as in snapshot::name_of(); empty while it runs
  std::string reason{};  ///< the same as a sentence

  bool is_running() const { return cause.empty(); }
  bool has_failed() const { return !is_running() && cause != "finished"; }
};
JSON_KEYS(Snapshot, node, since, stored_bytes, limit_bytes, cause, reason)

struct DiskPath {
  std::string device{};
  std::string path{};
  std::string state{};
  bool registered = false;
  std::string failure{};
  bool up = false;
};
JSON_KEYS(DiskPath, device, path, state, registered, failure, up)

struct WaitingProcess {
  std::uint32_t process = 0;
  std::string name{};
  std::string operation{};
  std::int64_t for_ms = 0;
  std::string waits_for{};
  std::string reason{};
  std::optional<bool> dying{};  ///< absent in release 0.4.0
  std::uint32_t requests = 1;
  std::optional<Flat<AwaitedLock>> awaited{};  ///< added by the command
};
JSON_KEYS(WaitingProcess, process, name, operation, for_ms, waits_for, reason, dying, requests, awaited)

struct Space {
  std::uint64_t size_bytes = 0;
  std::uint64_t free_bytes = 0;
  bool low = false;
};
JSON_KEYS(Space, size_bytes, free_bytes, low)

struct Contended {
  Flat<Moving> moving{};
  std::uint64_t for_ms = 0;
  bool sustained = false;
};
JSON_KEYS(Contended, moving, for_ms, sustained)

/// See fs/mount/insight/conditions.h.
struct Condition {
  std::string kind{};
  std::string node{};
  bool here = false;
  std::string detail{};
};
JSON_KEYS(Condition, kind, node, here, detail)

struct DeadDescriptors {
  int process = 0;
  std::string name{};
  std::string unit{};
  std::int64_t files = 0;
};
JSON_KEYS(DeadDescriptors, process, name, unit, files)

struct LostFile {
  std::uint64_t inode = 0;
  std::uint64_t generation = 0;
  bool reported = false;
  std::uint64_t directory = 0;
  std::string name{};
  std::optional<bool> exists{};       ///< added by the command
  std::optional<std::string> path{};  ///< likewise
};
JSON_KEYS(LostFile, inode, generation, reported, directory, name, exists, path)

struct Losses {
  std::uint64_t files = 0;
  std::uint64_t unreported = 0;
  bool overflowed = false;
  std::optional<std::vector<LostFile>> list{};  ///< only in the reply to a LossRequest
};
JSON_KEYS(Losses, files, unreported, overflowed, list)

/// A reply lists few files, so that the event loop stays responsive.
struct LossRequest {
  std::string command = "lost";
  std::pair<std::uint64_t, std::uint64_t> after{};  ///< the inode and generation of the last file of the previous reply
  bool clear = false;
};
JSON_KEYS(LossRequest, command, after, clear)

struct Status {
  std::string device{};
  std::string directory{};
  int pid = 0;
  std::string program{};
  std::string commit{};
  std::optional<std::string> release{};  ///< absent before 0.4.0
  bool program_replaced = false;
  std::string options{};
  std::string lock_table{};
  std::string lock_protocol{};
  bool read_only = false;
  bool withdrawn = false;
  std::string withdraw_reason{};
  std::uint64_t requests_running = 0;
  std::uint64_t log_lines_dropped = 0;
  Nullable<Freeze> frozen{};
  std::vector<std::string> stalls{};
  std::vector<DiskPath> paths{};
  std::vector<WaitingProcess> waiting{};
  std::uint64_t waiting_left_out = 0;
  Nullable<Node> cluster{};
  std::optional<Space> space{};
  std::vector<Contended> contended{};
  std::vector<MissingNode> absent{};
  std::uint64_t rejoins = 0;
  std::int64_t last_rejoin_seconds = 0;
  Losses lost_changes{};
  std::vector<DeadDescriptors> dead_descriptors{};
  std::optional<Damage> damage{};
  std::optional<std::vector<ServiceStatus>> services{};
  std::optional<std::vector<std::string>> service_problems{};
  std::optional<std::string> missing_sync{};  ///< absent in release 0.4.0, like all that follow
  std::optional<bool> tracks_files{};
  std::optional<bool> supervised{};
  std::optional<std::string> supervisor_missing{};
  std::optional<Snapshot> snapshot{};
  std::vector<Condition> conditions{};
};
JSON_KEYS(Status, device, directory, pid, program, commit, release, program_replaced, options, lock_table,
          lock_protocol, read_only, withdrawn, withdraw_reason, requests_running, log_lines_dropped, frozen, stalls,
          paths, waiting, waiting_left_out, cluster, space, contended, absent, rejoins, last_rejoin_seconds,
          lost_changes, dead_descriptors, damage, services, service_problems, missing_sync, tracks_files, supervised,
          supervisor_missing, snapshot, conditions)

/// Of a mount that the cluster has lost.
struct Absence {
  std::string device{};
  int pid = 0;
  std::string reason{};
  std::vector<PoorLink> poor_links{};
};
JSON_KEYS(Absence, device, pid, reason, poor_links)

/// The fields that events have in common. Each kind has further ones (fs/node/recovery_report.h).
struct Event {
  std::string event{};
  std::optional<std::string> node{};
  std::optional<std::string> service{};
  std::string by{};
  std::string detail{};
  std::optional<std::int64_t> time_ms{};  ///< since 1970
};
JSON_KEYS(Event, event, node, service, by, detail, time_ms)

struct Events {
  std::vector<nlohmann::json> events{};  ///< oldest first
  std::uint64_t left_out = 0;            ///< older ones that were dropped
};
JSON_KEYS(Events, events, left_out)

}  // namespace corral::reports

/// Many commands read a status, so its conversion is compiled once, in control_client.cpp.
extern template corral::Result<corral::reports::Status> corral::decode(const nlohmann::json&);
