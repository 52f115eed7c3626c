#include "fs/mount/insight/cluster_locks.h"

#include <algorithm>
#include <bitset>

#include <fmt/ranges.h>

#include "base/json_fields.h"
#include "fs/mount/insight/cluster_activity.h"
#include "fs/mount/insight/file_names.h"
#include "fs/mount/insight/lock_report.h"

namespace corral {

using nlohmann::json;

namespace {
/// The nodes reply at different moments. A wait that is older than a whole round was in progress at all of them.
constexpr std::uint64_t kDeadlockMs = kSearchReplyLimit / std::chrono::milliseconds(1);

std::uint64_t age_of(const json& wait) {
  return json_fields::number(wait, "for_ms");
}

std::string lock_in_words(const json& key) {
  using json_fields::number;
  if (!key.contains("inode")) {
    std::string glock = json_fields::text(key, "glock");
    if (glock == "the end of a freeze") return glock;
    return glock.empty() ? "other nodes" : glock.starts_with("glock") ? glock : "the glock of " + glock;
  }
  const bool writes = json_fields::flag(key, "write");
  if (json_fields::flag(key, "flock")) return writes ? "an exclusive flock" : "a shared flock";
  const std::string lock = writes ? "a write lock" : "a read lock";
  if (number(key, "last") < kLastByte)
    return fmt::format("{} on bytes {} to {}", lock, number(key, "first"), number(key, "last"));
  return number(key, "first") == 0 ? lock : fmt::format("{} from byte {} on", lock, number(key, "first"));
}

const PeerReply* node_in_slot(const PeerReplies& replies, const json& slot) {
  const auto found = std::ranges::find_if(replies, [&](const PeerReply& peer) { return slot == peer.slot; });
  return found != replies.end() ? &*found : nullptr;
}

/// Adds what all nodes say about the wanted lock with this index.
void add_holders(json& wait, std::size_t index, const PeerReplies& replies) {
  json& holders = wait["holders"] = json::array();
  const auto add = [&](json holder) {
    const PeerReply* peer = node_in_slot(replies, json_fields::field(holder, "slot"));
    if (peer == nullptr) return;
    holder.erase("slot");
    holder.update({{"node", peer->node}, {"missing", peer->missing}});
    holders.push_back(std::move(holder));
  };
  std::vector<const json*> told_by_masters;
  const PeerReply* master = nullptr;
  std::uint64_t more = 0;
  std::vector<std::string> silent;
  for (const PeerReply& peer : replies) {
    const json& locks = json_fields::list(peer.reply, "locks");
    if (!peer.missing.empty()) silent.push_back(peer.node);
    if (index >= locks.size()) continue;
    more += json_fields::number(locks[index], "more_holders");
    wait["path"] = better_path(json_fields::text(wait, "path"), json_fields::text(locks[index], "path"));
    for (const json& holder : json_fields::list(locks[index], "holders"))
      add(holder);
    for (const json& holder : json_fields::list(locks[index], "elsewhere"))
      told_by_masters.push_back(&holder);
    if (const PeerReply* named = node_in_slot(replies, json_fields::field(locks[index], "master"))) master = named;
  }
  // A node that has replied knows its own locks best. A master also counts those that only wait ahead.
  const bool is_explained = !holders.empty();
  for (const json* holder : told_by_masters)
    if (const PeerReply* peer = node_in_slot(replies, json_fields::field(*holder, "slot"));
        peer != nullptr && (!peer->missing.empty() || (!is_explained && !holder->contains("mode"))))
      add(*holder);
  if (holders.empty() && master != nullptr && !master->missing.empty())
    wait["reason"] = fmt::format("node {} masters the lock, but {}", master->node, master->missing);
  else if (holders.empty() && !silent.empty() && json_fields::text(wait, "reason").empty())
    wait["reason"] =
        fmt::format("the nodes that have replied do not hold it, which leaves {}", fmt::join(silent, ", "));
  wait["more_holders"] = more;
}

/// True if `other` is a wait of a process that holds the lock of `wait`, or of one of its descendants.
bool is_stuck_behind(const json& wait, const json& other) {
  return std::ranges::any_of(wait.at("holders"), [&](const json& holder) {
    const std::uint64_t process = json_fields::number(json_fields::field(holder, "process"), "pid");
    return process != 0 && holder.at("node") == other.at("node") &&
           (json_fields::number(other.at("process"), "pid") == process ||
            std::ranges::count(other.at("ancestors"), json(process)) != 0);
  });
}

/// Glocks are ordered, and cannot form a cycle. A process that retries can give up.
void mark_deadlocks(std::vector<json>& waits) {
  CHECK_INVARIANT(waits.size() <= kMostLockWaits);
  const auto counts = [](const json& wait) {
    return wait.at("kind") != "glock" && wait.at("retries") == false && age_of(wait) >= kDeadlockMs;
  };
  std::vector<std::bitset<kMostLockWaits>> reaches(waits.size());
  for (std::size_t from = 0; from < waits.size(); ++from)
    for (std::size_t to = 0; to < waits.size() && counts(waits[from]); ++to)
      reaches[from][to] = from != to && counts(waits[to]) && is_stuck_behind(waits[from], waits[to]);
  for (std::size_t via = 0; via < waits.size(); ++via)
    for (std::bitset<kMostLockWaits>& from : reaches)
      if (from[via]) from |= reaches[via];
  for (std::size_t one = 0; one < waits.size(); ++one) {
    bool is_in_cycle = false;
    for (std::size_t other = 0; other < waits.size(); ++other)
      is_in_cycle |= reaches[one][other] && reaches[other][one] && waits[one]["node"] != waits[other]["node"];
    waits[one]["deadlock"] = is_in_cycle;
    waits[one].erase("ancestors");
  }
}
}  // namespace

json join_locks(const json& wanted, const PeerReplies& replies) {
  std::vector<json> waits;
  for (const PeerReply& peer : replies) {
    for (const json& waiter : json_fields::list(peer.reply, "waiters")) {
      const json& key = json_fields::field(waiter, "lock");
      const auto asked = std::ranges::find(wanted, key);
      if (asked == wanted.end()) continue;
      const char* kind = !key.contains("inode") ? "glock" : json_fields::flag(key, "flock") ? "flock" : "fcntl";
      json& wait = waits.emplace_back(json{{"node", peer.node},
                                           {"kind", kind},
                                           {"lock", lock_in_words(key)},
                                           {"retries", json_fields::flag(waiter, "retries")},
                                           {"index", asked - wanted.begin()},
                                           {"reason", json_fields::text(peer.reply, "trouble")},
                                           {"ancestors", json_fields::list(waiter, "ancestors")}});
      for (const char* name : {"thread", "process", "operation", "for_ms", "inode", "path"})
        wait[name] = json_fields::field(waiter, name);
    }
  }
  std::ranges::sort(waits, std::greater(), age_of);
  const std::size_t left_out = waits.size() - std::min(waits.size(), kMostLockWaits);
  waits.resize(waits.size() - left_out);
  for (json& wait : waits) {
    add_holders(wait, wait["index"], replies);
    wait.erase("index");
  }
  mark_deadlocks(waits);
  return {{"waits", std::move(waits)}, {"left_out", left_out}, {"missing", list_missing(replies)}};
}

Task<json> survey_locks(const InsightParts& parts, std::stop_token stop) {
  const json first_question = {{"ask", "waits"}};
  const PeerReplies first = co_await parts.queries.ask_all(first_question, kQuickReplyLimit, stop);
  std::vector<const json*> waits;
  std::uint64_t left_out = 0;
  json local_locks = json::array();
  for (const PeerReply& peer : first) {
    if (json_fields::flag(peer.reply, "local_locks")) local_locks.push_back(peer.node);
    left_out += json_fields::number(peer.reply, "left_out");
    for (const json& wait : json_fields::list(peer.reply, "waits"))
      waits.push_back(&wait);
  }
  std::ranges::sort(waits, std::greater(), [](const json* wait) { return age_of(*wait); });
  json wanted = json::array();
  for (const json* wait : waits) {
    const json& key = json_fields::field(*wait, "lock");
    if (std::ranges::count(wanted, key) != 0) continue;
    if (wanted.size() < kMostLockWaits)
      wanted.push_back(key);
    else
      ++left_out;
  }
  PeerReplies last = first;
  const json second_question = {{"ask", "holders"}, {"wanted", wanted}};
  if (!wanted.empty()) last = co_await parts.queries.ask_all(second_question, kSearchReplyLimit, stop, first);
  json report = join_locks(wanted, last);
  report["local_locks"] = std::move(local_locks);
  report["left_out"] = json_fields::number(report, "left_out") + left_out;
  co_return report;
}

std::string holder_in_words(const json& holder) {
  std::string words = "node " + json_fields::text(holder, "node");
  if (const json& process = json_fields::field(holder, "process"); process.is_object())
    words += ", " + process_in_words(process);
  if (const std::string missing = json_fields::text(holder, "missing"); !missing.empty()) words += ", but " + missing;
  return words;
}

}  // namespace corral
