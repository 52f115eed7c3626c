#include "fs/mount/insight/cluster_locks.h"

#include <algorithm>
#include <bitset>

#include <fmt/ranges.h>

#include "fs/mount/insight/cluster_activity.h"
#include "fs/mount/insight/file_names.h"
#include "fs/mount/insight/lock_report.h"

namespace corral {

namespace {
/// The nodes reply at different moments. A wait that is older than a whole round was in progress at all of them.
constexpr std::uint64_t kDeadlockMs = kSearchReplyLimit / std::chrono::milliseconds(1);

using NodeHolders = std::vector<std::pair<const PeerReply&, peers::Holders>>;

struct JoinedWait : reports::LockWait {
  std::size_t index;  ///< among the wanted locks
  std::vector<std::uint32_t> ancestors;
};

std::string lock_in_words(const peers::LockKey& key) {
  if (!key.file) {
    std::string glock = key.glock.value_or("");
    if (glock == "the end of a freeze") return glock;
    return glock.empty() ? "other nodes" : glock.starts_with("glock") ? glock : "the glock of " + glock;
  }
  const peers::FileLockKey& file = *key.file;
  if (file.flock) return file.write ? "an exclusive flock" : "a shared flock";
  const std::string lock = file.write ? "a write lock" : "a read lock";
  if (file.last < kLastByte) return fmt::format("{} on bytes {} to {}", lock, file.first, file.last);
  return file.first == 0 ? lock : fmt::format("{} from byte {} on", lock, file.first);
}

const PeerReply* node_in_slot(const NodeHolders& replies, std::optional<std::uint32_t> slot) {
  const auto found = std::ranges::find_if(replies, [&](const auto& one) { return slot == one.first.slot; });
  return found != replies.end() ? &found->first : nullptr;
}

/// Adds what all nodes say about the awaited lock.
void add_holders(JoinedWait& wait, const NodeHolders& replies) {
  std::vector<reports::Holder>& holders = wait.awaited.holders;
  std::vector<peers::Holder> told_by_masters;
  const PeerReply* master = nullptr;
  std::vector<std::string> silent;
  for (const auto& [peer, reply] : replies) {
    if (!peer.missing.empty()) silent.push_back(peer.node);
    if (wait.index >= reply.locks.size()) continue;
    const peers::Lock& lock = reply.locks[wait.index];
    wait.awaited.more_holders += lock.more_holders;
    wait.awaited.path = better_path(wait.awaited.path, lock.path);
    for (const peers::Holder& holder : lock.holders)
      holders.push_back({.hold = holder.hold, .node = peer.node});
    told_by_masters.insert(told_by_masters.end(), lock.elsewhere.begin(), lock.elsewhere.end());
    if (const PeerReply* named = node_in_slot(replies, lock.master)) master = named;
  }
  // A node that has replied knows its own locks best. A master also counts those that only wait ahead.
  const bool is_explained = !holders.empty();
  for (const peers::Holder& holder : told_by_masters)
    if (const PeerReply* peer = node_in_slot(replies, holder.slot);
        peer != nullptr && (!peer->missing.empty() || (!is_explained && !holder.hold.mode)))
      holders.push_back({.hold = holder.hold, .node = peer->node, .missing = peer->missing});
  if (holders.empty() && master != nullptr && !master->missing.empty())
    wait.reason = fmt::format("node {} masters the lock, but {}", master->node, master->missing);
  else if (holders.empty() && !silent.empty() && wait.reason.empty())
    wait.reason = fmt::format("the nodes that have replied do not hold it, which leaves {}", fmt::join(silent, ", "));
}

/// True if `other` is a wait of a process that holds the lock of `wait`, or of one of its descendants.
bool is_stuck_behind(const JoinedWait& wait, const JoinedWait& other) {
  const auto pid_of = [](const std::optional<reports::Process>& process) { return process ? process->pid : 0; };
  return std::ranges::any_of(wait.awaited.holders, [&](const reports::Holder& holder) {
    const std::uint32_t process = holder.hold.process ? pid_of(*holder.hold.process) : 0;
    return process != 0 && holder.node == other.node &&
           (pid_of(other.waiter.process) == process || std::ranges::count(other.ancestors, process) != 0);
  });
}

/// Glocks are ordered, and cannot form a cycle. A process that retries can give up.
void mark_deadlocks(std::vector<JoinedWait>& waits) {
  CHECK_INVARIANT(waits.size() <= kMostLockWaits);
  const auto counts = [](const JoinedWait& wait) {
    return wait.kind != "glock" && !wait.waiter.retries && wait.waiter.for_ms >= kDeadlockMs;
  };
  std::vector<std::bitset<kMostLockWaits>> reaches(waits.size());
  for (std::size_t from = 0; from < waits.size(); ++from)
    for (std::size_t to = 0; to < waits.size() && counts(waits[from]); ++to)
      reaches[from][to] = from != to && counts(waits[to]) && is_stuck_behind(waits[from], waits[to]);
  for (std::size_t via = 0; via < waits.size(); ++via)
    for (std::bitset<kMostLockWaits>& from : reaches)
      if (from[via]) from |= reaches[via];
  for (std::size_t one = 0; one < waits.size(); ++one)
    for (std::size_t other = 0; other < waits.size(); ++other)
      waits[one].awaited.deadlock |= reaches[one][other] && reaches[other][one] && waits[one].node != waits[other].node;
}
}  // namespace

reports::ClusterLocks join_locks(const std::vector<peers::LockKey>& wanted, PeerReplies replies) {
  const NodeHolders holders = decode_replies<peers::Holders>(replies);
  std::vector<JoinedWait> waits;
  for (const auto& [peer, reply] : holders) {
    for (const peers::Waiter& one : reply.waiters) {
      const auto asked = std::ranges::find(wanted, one.lock);
      if (asked == wanted.end()) continue;
      const char* kind = !one.lock.file ? "glock" : one.lock.file->flock ? "flock" : "fcntl";
      const reports::LockWait wait{.waiter = one.waiter,
                                   .awaited = reports::AwaitedLock{.path = one.path},
                                   .node = peer.node,
                                   .kind = kind,
                                   .lock = lock_in_words(one.lock),
                                   .reason = reply.trouble};
      waits.push_back({wait, static_cast<std::size_t>(asked - wanted.begin()), one.ancestors});
    }
  }
  std::ranges::sort(waits, std::greater(), [](const JoinedWait& wait) { return wait.waiter.for_ms; });
  const std::size_t left_out = waits.size() - std::min(waits.size(), kMostLockWaits);
  waits.resize(waits.size() - left_out);
  for (JoinedWait& wait : waits)
    add_holders(wait, holders);
  mark_deadlocks(waits);
  return {.survey = reports::Survey{.missing = list_missing(replies)},
          .waits = {waits.begin(), waits.end()},
          .left_out = left_out};
}

Task<reports::ClusterLocks> survey_locks(const InsightParts& parts, std::stop_token stop) {
  peers::Question question{.ask = "waits"};
  PeerReplies replies = co_await parts.queries.ask_all(question, kQuickReplyLimit, stop);
  std::vector<peers::Wait> waits;
  std::uint64_t left_out = 0;
  std::vector<std::string> local_locks;
  for (const auto& [peer, reply] : decode_replies<peers::Waits>(replies)) {
    if (reply.local_locks) local_locks.push_back(peer.node);
    left_out += reply.left_out;
    waits.insert(waits.end(), reply.waits.begin(), reply.waits.end());
  }
  std::ranges::sort(waits, std::greater(), &peers::Wait::for_ms);
  std::vector<peers::LockKey> wanted;
  for (const peers::Wait& wait : waits) {
    if (std::ranges::count(wanted, wait.lock) != 0) continue;
    if (wanted.size() < kMostLockWaits)
      wanted.push_back(wait.lock);
    else
      ++left_out;
  }
  question = {.ask = "holders", .wanted = wanted};
  if (!wanted.empty()) replies = co_await parts.queries.ask_all(question, kSearchReplyLimit, stop, replies);
  reports::ClusterLocks report = join_locks(wanted, std::move(replies));
  report.local_locks = std::move(local_locks);
  report.left_out += left_out;
  co_return report;
}

std::string holder_in_words(const reports::Holder& holder) {
  std::string words = "node " + holder.node;
  if (holder.hold.process && *holder.hold.process) words += ", " + process_in_words(*holder.hold.process);
  if (!holder.missing.empty()) words += ", but " + holder.missing;
  return words;
}

}  // namespace corral
