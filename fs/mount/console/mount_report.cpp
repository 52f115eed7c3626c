#include "fs/mount/console/mount_report.h"

#include <algorithm>
#include <map>
#include <optional>
#include <ranges>

#include <unistd.h>

#include "base/async/longest_turn.h"
#include "base/first_line.h"
#include "base/parse_number.h"
#include "base/process/process_state.h"
#include "dlm/cluster/area/differences.h"
#include "fs/core/space/quota_table.h"
#include "fs/core/space/statfs_counters.h"
#include "fs/mount/handover/this_program.h"
#include "fs/mount/users/subleases.h"
#include "fs/node/wait_reasons.h"

namespace corral {

namespace {

/// An answer names at most so many resources.
constexpr std::size_t kMostResources = 100'000;
/// Only the oldest blocked requests are reported, because each costs a read of /proc in the event loop.
constexpr std::size_t kMostExamined = 500;
/// A shorter wait is not worth a word.
constexpr Duration kLongWait = std::chrono::seconds(2);
/// A wait for a glock that lasts this long is reported as a stall, whatever its cause.
constexpr Duration kStalledWait = std::chrono::seconds(60);
/// A snapshot takes seconds.
constexpr std::chrono::seconds kForgottenFreeze = std::chrono::minutes(5);

std::int64_t milliseconds(Duration duration) {
  return duration / std::chrono::milliseconds(1);
}

const char* type_name(std::uint64_t type) {
  switch (static_cast<GlockType>(type)) {
    case GlockType::nondisk:
      return "nondisk";
    case GlockType::inode:
      return "inode";
    case GlockType::resource_group:
      return "resource group";
    case GlockType::meta:
      return "meta";
    case GlockType::iopen:
      return "iopen";
    case GlockType::flock:
      return "flock";
    case GlockType::plock:
      return "plock";
    case GlockType::quota:
      return "quota";
    case GlockType::journal:
      return "journal";
    case GlockType::data:
      return "data";
  }
  return "unknown";
}

const char* lockspace_name(dlm::LockspaceId lockspace) {
  if (lockspace == kGlocks) return "glock";
  if (lockspace == kPosixLocks) return "fcntl";
  if (lockspace == kFileLocks) return "flock";
  if (lockspace == kServiceLocks) return "service";
  return "unknown";
}

reports::LockOwner describe(const dlm::LockOwner& owner) {
  return {.slot = owner.node.node.value, .lock = owner.lock.value};
}

reports::LockOwner describe(const dlm::RangeOwner& owner) {
  return {.slot = owner.node.node.value, .owner = owner.id};
}

reports::Lock describe(const dlm::DumpedLock& lock) {
  reports::Lock shown{.owner = describe(lock.owner), .for_ms = milliseconds(lock.since)};
  if (lock.granted) shown.granted.emplace(dlm::name(*lock.granted));
  if (lock.requested) shown.requested.emplace(dlm::name(*lock.requested));
  for (const dlm::LockOwner& owner : lock.waits_for)
    shown.waits_for.push_back(describe(owner));
  return shown;
}

reports::Range describe(const dlm::DumpedRange& range) {
  reports::Range shown{.owner = describe(range.range.owner),
                       .process = range.range.process,
                       .mode = range.range.mode == dlm::RangeMode::write ? "write" : "read",
                       .first = range.range.range.first,
                       .last = range.range.range.last,
                       .waiting = range.waiting,
                       .for_ms = milliseconds(range.since)};
  for (const dlm::RangeOwner& owner : range.waits_for)
    shown.waits_for.push_back(describe(owner));
  return shown;
}

/// Adds the type and the number that the resource's name contains: those of a glock, as glock_resource() writes them,
/// or the number of the inode whose ranges are locked, as dlm::PosixLocks writes it.
void add_name(const dlm::ResourceName& name, reports::Resource& into) {
  if (name.lockspace() == kServiceLocks) return;
  if (const std::optional<GlockName> data = data_glock_of(name)) {
    into.type = type_name(std::to_underlying(data->type));
    into.number = data->number;
    return;
  }
  const std::string_view text = name.bytes();
  const std::size_t slash = name.lockspace() == kGlocks ? text.find('/') : std::string_view::npos;
  if (name.lockspace() == kGlocks && slash == std::string_view::npos) return;
  const auto type = name.lockspace() == kGlocks ? parse_number<std::uint64_t>(text.substr(0, slash))
                                                : static_cast<std::uint64_t>(GlockType::inode);
  const auto number = parse_number(slash == std::string_view::npos ? text : text.substr(slash + 1), 16);
  if (!type || !number) return;
  into.type = type_name(*type);
  into.number = number;
}

reports::Resource describe(const dlm::DumpedResource& resource) {
  reports::Resource shown{.lockspace = lockspace_name(resource.name.lockspace()), .resource = resource.name.describe()};
  if (resource.master) shown.master = resource.master->node.value;
  add_name(resource.name, shown);
  for (NodeId node : resource.blocked_by)
    shown.blocked_by.push_back(node.value);
  for (const dlm::DumpedLock& lock : resource.locks)
    shown.locks.push_back(describe(lock));
  for (const dlm::DumpedRange& range : resource.ranges)
    shown.ranges.push_back(describe(range));
  return shown;
}

std::vector<reports::DiskPath> describe_paths(PathGate* gate) {
  std::vector<reports::DiskPath> list;
  if (gate == nullptr) return list;
  for (const PathReport& path : gate->report())
    list.push_back({.device = path.device,
                    .path = path.name,
                    .state = path.state,
                    .registered = path.registered,
                    .failure = path.failure,
                    .up = path.healthy()});
  return list;
}

std::map<std::string, reports::RequestCounters> requests_of(const Front& front) {
  std::map<std::string, reports::RequestCounters> requests;
  for (std::uint32_t opcode = 0; opcode < protocol::kOpcodes; ++opcode) {
    const std::uint64_t count = front.counters().requests[opcode];
    if (count == 0) continue;
    const char* name = protocol::opcode_name(opcode);
    const LatencyHistogram& latency = front.dispatcher().latencies()[opcode];
    // Buckets behind the last that is used say nothing.
    const auto& buckets = latency.buckets();
    const auto used = std::find_if(buckets.rbegin(), buckets.rend(), [](std::uint64_t n) { return n != 0; });
    requests[name != nullptr ? name : fmt::format("{}", opcode)] = {
        .count = count,
        .total_us = latency.total() / std::chrono::microseconds(1),
        .latency_log2_us = {buckets.begin(), used.base()}};
  }
  return requests;
}

/// A node holds the glocks of its statfs_change and quota_change files until it unmounts. Other nodes probe them with
/// try-locks, which leave a demote request for which no node waits.
std::vector<std::string> changing_glocks(Filesystem& filesystem) {
  LogHeaderExtras own{};
  filesystem.allocator().statfs().add_to(own);
  filesystem.allocator().quota().add_to(own);
  std::vector<std::string> lines = filesystem.glocks().waiting();
  for (const BlockNo file : {own.statfs_inode, own.quota_inode}) {
    const std::string name = fmt::format("type {} number {},", static_cast<int>(GlockType::inode), file.value);
    std::erase_if(lines, [&](const std::string& line) { return line.contains(name); });
  }
  return lines;
}
}  // namespace

std::vector<reports::PoorLink> describe_links(const std::vector<cluster::PoorLink>& links) {
  std::vector<reports::PoorLink> list;
  list.reserve(links.size());
  for (const cluster::PoorLink& link : links)
    list.push_back({.node = link.name, .packet_bytes = link.packet_bytes, .trouble = link.describe()});
  return list;
}

std::string describe_awaited(const reports::WaitingProcess& waiting) {
  std::string text;
  if (waiting.requests > 1) text += fmt::format(", with {} requests", waiting.requests);
  if (!waiting.waits_for.empty()) text += ", for " + waiting.waits_for;
  if (!waiting.reason.empty()) text += ": " + waiting.reason;
  if (waiting.dying.value_or(false)) text += "; it was killed or is exiting, and ends when this call has finished";
  return text;
}

Result<nlohmann::json> MountReport::lease() const {
  return describe_lease(parts_.node, parts_.listener, parts_.filesystem.volume().clock.now());
}

reports::Status MountReport::status() const {
  const Volume& volume = parts_.filesystem.volume();
  const ondisk::SuperblockInfo& superblock = parts_.filesystem.superblock();
  std::vector<reports::WaitingProcess> named = waiting(kLongWait);
  const std::size_t left_out = named.size() - std::min(named.size(), kMostWaiting);
  named.resize(named.size() - left_out);
  return {.device = parts_.device,
          .directory = parts_.directory,
          .pid = getpid(),
          .program = running_program(),
          .commit = source_commit(),
          .lock_table = superblock.lock_table,
          .lock_protocol = superblock.lock_protocol,
          .read_only = volume.options.read_only,
          .withdrawn = volume.withdrawn,
          .withdraw_reason = volume.withdraw_reason,
          .requests_running = parts_.front.dispatcher().running(),
          .log_lines_dropped = volume.log.sink().dropped_lines(),
          .frozen = frozen(),
          .stalls = stalls(),
          .paths = describe_paths(parts_.paths),
          .waiting = std::move(named),
          .waiting_left_out = left_out,
          .cluster = parts_.node == nullptr ? std::nullopt : std::optional(membership())};
}

std::vector<std::string> MountReport::stalls() const {
  if (const auto freeze = frozen(); freeze && !freeze->until) {
    const std::chrono::seconds lasted(parts_.filesystem.volume().clock.wall().seconds - freeze->since);
    if (lasted >= kForgottenFreeze)
      return {fmt::format("the volume has been frozen for {} minutes; corral thaw ends that",
                          lasted / std::chrono::minutes(1))};
  }
  if (parts_.node == nullptr) return {};
  std::vector<std::string> found = stalls_of(*parts_.node);
  // Applications may wait for a thaw or a file lock for any time. fallocate(2) and FITRIM may work that long.
  if (!found.empty() || parts_.filesystem.freezer().frozen()) return found;
  for (const RunningRequests::Waiting& one : parts_.front.dispatcher().running_requests().waiting(kStalledWait))
    if (one.opcode != FUSE_SETLKW && one.opcode != FUSE_FALLOCATE && one.opcode != FUSE_IOCTL && !one.what.empty())
      return {fmt::format("a request has been waiting for {} s, now for {}", one.since / std::chrono::seconds(1),
                          one.what)};
  return {};
}

std::vector<reports::WaitingProcess> MountReport::waiting(Duration longer_than) const {
  std::vector<reports::WaitingProcess> list;
  std::map<std::uint32_t, std::size_t> places;  // in the list, by process
  std::optional<WaitReasons> reasons;           // made only when a process waits: it goes through all locks
  std::vector<RunningRequests::Waiting> requests = parts_.front.dispatcher().running_requests().waiting(longer_than);
  requests.resize(std::min(requests.size(), kMostExamined));
  for (const RunningRequests::Waiting& one : requests) {
    const std::uint32_t process = process_of_thread(one.thread);
    const auto [place, is_new] = places.try_emplace(process != 0 ? process : one.thread, list.size());
    if (!is_new) {
      ++list[place->second].requests;
      continue;
    }
    if (!reasons && parts_.node != nullptr) reasons.emplace(*parts_.node);
    const char* operation = protocol::opcode_name(one.opcode);
    list.push_back({.process = one.thread,
                    .name = first_line(fmt::format("/proc/{}/comm", one.thread)),
                    .operation = operation != nullptr ? operation : "",
                    .for_ms = milliseconds(one.since),
                    .waits_for = one.what,
                    .reason = reasons ? reason_for(one.opcode, one.what, *reasons) : "",
                    .dying = one.is_dying});
  }
  return list;
}

std::string MountReport::reason_for(std::uint32_t opcode, const std::string& awaited,
                                    const WaitReasons& reasons) const {
  std::string own = reasons.of_lock(awaited);
  // A freeze does not block file locks.
  if (const auto freeze = frozen(); own.empty() && opcode != FUSE_SETLKW && freeze && freeze->node)
    own = fmt::format("node {} has frozen the volume", *freeze->node);
  return reasons.of_node() + (own.empty() || reasons.of_node().empty() ? "" : "; ") + own;
}

std::optional<reports::Freeze> MountReport::frozen() const {
  const auto& frozen = parts_.filesystem.freezer().frozen();
  if (!frozen) return {};
  reports::Freeze shown{.here = parts_.filesystem.freezer().frozen_here(), .since = frozen->since.seconds};
  if (frozen->until != 0) shown.until = frozen->until;
  if (!frozen->by) return shown;
  shown.slot = frozen->by->value;
  const cluster::Membership* membership = parts_.node == nullptr ? nullptr : parts_.node->membership();
  if (membership == nullptr) return shown;
  const cluster::Slot* slot = membership->core().monitor().slot(NodeId(frozen->by->value));
  if (slot != nullptr && !slot->name.empty()) shown.node = slot->name;
  return shown;
}

reports::Node MountReport::membership() const {
  const ClusterNode& node = *parts_.node;
  reports::Node shown{.slot = node.self().node.value,
                      .incarnation = node.self().incarnation.value,
                      .lock_manager = node.lock_manager().describe_state(),
                      .ended = node.end_reason() ? node.end_reason()->describe() : "",
                      .poor_links = describe_links(node.poor_links())};
  for (const Member& member : dead_nodes_of(node))
    shown.not_recovered.push_back(member.node.value);
  const cluster::Membership* membership = node.membership();
  if (membership == nullptr) return shown;
  const cluster::MembershipCore& core = membership->core();
  shown.member = core.phase() == cluster::MembershipCore::Phase::member;
  shown.serving = membership->may_serve();
  shown.membership = reports::Membership{.view = core.view().number.value, .leader = core.is_leader()};
  for (const Member& member : core.view().members)
    if (core.monitor().holds(member))
      shown.membership->members.push_back({.node = node.name_of(member),
                                           .slot = member.node.value,
                                           .release = cluster::release_of(*core.monitor().slot(member.node))});
  const auto seconds = [](Duration time) { return std::chrono::duration<double>(time).count(); };
  const cluster::HeartbeatLatency& latency = membership->heartbeat_latency();
  // A heartbeat that hangs has no latency yet, so the time since it was due at the latest stands in.
  const Time now = parts_.filesystem.volume().clock.now();
  const Duration overdue = now - core.last_heartbeat().value_or(now) -
                           std::max(core.timing().steady_heartbeat_interval(kNodesMax), latency.latest());
  const Duration recent_worst = std::max(latency.recent_worst(), overdue);
  shown.membership->heartbeat = {.seconds = seconds(std::max(latency.latest(), overdue)),
                                 .recent_worst_seconds = seconds(recent_worst),
                                 .worst_seconds = seconds(std::max(latency.worst(), overdue)),
                                 .slow = recent_worst >= core.timing().slow_heartbeat()};
  shown.membership->cut_off = core.may_be_fenced(now);
  for (const auto& [victim, reason] : membership->fencing().not_fenced())
    shown.membership->not_fenced.push_back({.slot = victim.node.value, .reason = reason});
  return shown;
}

reports::Locks MountReport::locks(bool all) const {
  reports::Locks answer{.glocks_waited_for = changing_glocks(parts_.filesystem)};
  if (parts_.node == nullptr) return answer;
  const dlm::Dump dump = parts_.node->lock_manager().dump(all ? dlm::DumpScope::all : dlm::DumpScope::waited_for);
  for (const dlm::DumpedResource& resource : dump.resources | std::views::take(kMostResources))
    answer.resources.push_back(describe(resource));
  answer.manager = reports::LockManager{.slot = dump.self.node.value,
                                        .view = dump.view.number.value,
                                        .lock_manager = dump.state,
                                        .resources_left_out = dump.resources.size() - answer.resources.size()};
  if (const cluster::Membership* membership = parts_.node->membership()) {
    for (const cluster::Slot* slot : membership->core().monitor().occupied())
      answer.manager->names[fmt::format("{}", slot->id.value)] = slot->name;
  }
  return answer;
}

reports::Counters MountReport::counters() const {
  Filesystem& filesystem = parts_.filesystem;
  const FrontCounters& front = parts_.front.counters();
  const ExpiredWaits& expired = parts_.front.expired_waits();
  const GlockCounters& glocks = filesystem.glocks().counters();
  const BlockCache& cache = filesystem.volume().cache;
  reports::Counters answer{
      .time_us = filesystem.volume().clock.now().time_since_epoch() / std::chrono::microseconds(1),
      .requests = requests_of(parts_.front),
      .running = parts_.front.dispatcher().running(),
      .errors = front.errors,
      .deadlocks = parts_.front.deadlocks(),
      .blocked_opens = parts_.front.blocked_opens(),
      .expired_waits = {{"eof_page", expired.eof_page},
                        {"padding_reader", expired.padding_reader},
                        {"unasked_pages", expired.unasked_pages},
                        {"locked_page", expired.locked_page}},
      .bytes_read = front.bytes_read,
      .bytes_written = front.bytes_written,
      .longest_turn_seconds = std::chrono::duration<double>(longest_turn()).count(),
      .glocks = {.hits = glocks.hits,
                 .waits = glocks.waits,
                 .promotes = glocks.promotes,
                 .demotes = glocks.demotes,
                 .callbacks = glocks.callbacks,
                 .held = filesystem.glocks().size()},
      .cache = {.bytes = cache.cached_bytes(), .limit_bytes = cache.limit_bytes(), .rereads = cache.rereads()},
      .inodes = {.awake = filesystem.inodes().size(), .resting = filesystem.inodes().resting()}};
  if (const Journal* journal = filesystem.journal()) {
    const JournalCounters& counts = journal->counters();
    answer.journal = reports::JournalCounters{.transactions = counts.transactions,
                                              .flushes = counts.flushes,
                                              .device_flushes = filesystem.device().flushes(),
                                              .logged_blocks = counts.logged_blocks,
                                              .revokes = counts.revokes,
                                              .written_in_place = counts.written_in_place,
                                              .waits_for_space = counts.waits_for_space,
                                              .free_log_blocks = journal->free_log_blocks()};
  }
  if (parts_.node != nullptr) {
    const dlm::LockManager& manager = parts_.node->lock_manager();
    answer.locks = reports::LockCounters{.held = manager.locks(),
                                         .local_operations = manager.counters().local_operations,
                                         .remote_operations = manager.counters().remote_operations};
  }
  return answer;
}

}  // namespace corral
