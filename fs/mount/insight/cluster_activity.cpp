#include "fs/mount/insight/cluster_activity.h"

#include <algorithm>

#include <fmt/ranges.h>

#include "base/json_fields.h"
#include "fs/mount/insight/file_names.h"

namespace corral {

using nlohmann::json;

namespace {
constexpr std::array kRateFields{"load",         "requests_per_s", "read_bytes_per_s", "written_bytes_per_s",
                                 "wait_percent", "disk_percent",   "locks_percent",    "journal_percent"};

void add_field(json& sum, const json& row, const char* name) {
  sum[name] = json_fields::real(sum, name) + json_fields::real(row, name);
}

void keep_better_path(json& sum, const json& row) {
  sum["path"] = better_path(json_fields::text(sum, "path"), json_fields::text(row, "path"));
}

json sorted_by(json rows, const char* name, const char* then = "") {
  std::ranges::sort(rows.get_ref<json::array_t&>(), std::greater(), [name, then](const json& row) {
    return std::pair(json_fields::real(row, name), json_fields::real(row, then));
  });
  return rows;
}

json join_files(const PeerReplies& replies) {
  std::map<std::uint64_t, json> files;
  for (const PeerReply& peer : replies) {
    for (const json& row : json_fields::list(peer.reply, "files")) {
      json& sum = files[json_fields::number(row, "inode")];
      sum["inode"] = json_fields::number(row, "inode");
      keep_better_path(sum, row);
      for (const char* name : kRateFields)
        add_field(sum, row, name);
      sum["nodes"].push_back({{"node", peer.node},
                              {"load", json_fields::real(row, "load")},
                              {"process", json_fields::field(row, "process")}});
    }
  }
  json rows = json::array();
  for (auto& [inode, sum] : files) {
    sum["nodes"] = sorted_by(std::move(sum["nodes"]), "load");
    rows.push_back(std::move(sum));
  }
  return sorted_by(std::move(rows), "load", "wait_percent");
}

/// What all nodes say about one inode or resource group.
struct MoveEvidence {
  json row;
  std::uint64_t hand_overs = 0;
  std::uint64_t access_times = 0;
  std::vector<std::string> writers;
  std::vector<std::string> exclusive_readers;
};

struct Cause {
  const char* name = "";
  std::string advice;
};

/// `knows_all` is false if a node that has not replied may be the writer.
Cause cause_of(const MoveEvidence& evidence, bool knows_all) {
  const std::string type = json_fields::text(evidence.row, "type");
  if (type == "resource group" || evidence.hand_overs < kHandOversForCause) return {};
  if (json_fields::text(evidence.row, "path").starts_with("(system file")) return {};
  if (type == "files") {
    // One node's backup moves many files too, but each only once.
    if (evidence.writers.size() < 2) return {};
    return {"shared-files", "Several nodes write the same files: let one node work on each file."};
  }
  if (evidence.writers.size() > 1 && type == "directory")
    return {"shared-directory", "Several nodes create or delete files in it: give each its own directory."};
  if (evidence.writers.size() > 1)
    return {"shared-file", "Several nodes write it: give each node its own file, or write on one node."};
  if (!knows_all) return {};
  if (evidence.writers.size() == 1 && type == "directory")
    return {
        "changing-directory",
        fmt::format("Node {} changes this directory while others use it: move its files to a directory of their own.",
                    evidence.writers.front())};
  if (evidence.writers.size() == 1)
    return {"remote-readers", fmt::format("Node {} writes this file while others read it: read it on that node{}.",
                                          evidence.writers.front(),
                                          evidence.access_times != 0 ? ", or at least mount with noatime" : "")};
  if (!evidence.exclusive_readers.empty())
    return {"read-write-open", fmt::format("It is only read, but opened with O_RDWR on {}: open it with O_RDONLY.",
                                           fmt::join(evidence.exclusive_readers, ", "))};
  if (evidence.access_times != 0) return {"atime", "Only its atime changes: mount with noatime."};
  return {};
}

json join_moving(const PeerReplies& replies) {
  std::map<std::uint64_t, MoveEvidence> all;
  for (const PeerReply& peer : replies) {
    for (const json& row : json_fields::list(peer.reply, "moving")) {
      MoveEvidence& evidence = all[json_fields::number(row, "number")];
      json& sum = evidence.row;
      sum["number"] = json_fields::number(row, "number");
      // A node knows that an inode is a directory only once it has read it.
      if (json_fields::text(sum, "type") != "directory") sum["type"] = json_fields::text(row, "type");
      keep_better_path(sum, row);
      json side = {{"node", peer.node}, {"process", json_fields::field(row, "process")}};
      for (const char* name : {"hand_overs_per_s", "lost_percent"}) {
        add_field(sum, row, name);
        add_field(side, row, name);
      }
      sum["nodes"].push_back(std::move(side));
      evidence.hand_overs += json_fields::number(row, "hand_overs");
      evidence.access_times += json_fields::number(row, "access_times");
      if (json_fields::number(row, "exclusive_data") > 1) evidence.exclusive_readers.push_back(peer.node);
    }
  }
  for (const PeerReply& peer : replies)
    for (const json& number : json_fields::list(peer.reply, "changed"))
      if (const auto found = number.is_number_unsigned() ? all.find(number) : all.end(); found != all.end())
        found->second.writers.push_back(peer.node);
  const bool knows_all = std::ranges::all_of(replies, &std::string::empty, &PeerReply::missing);
  json rows = json::array();
  for (auto& [number, evidence] : all) {
    // A file that has only moved once, as for a backup, is not fought over. A missing node may have the other half.
    if (evidence.hand_overs < (knows_all ? 2 : 1)) continue;
    if (evidence.hand_overs < kHandOversForCause && json_fields::real(evidence.row, "lost_percent") < 1) continue;
    const Cause cause = cause_of(evidence, knows_all);
    evidence.row.update({{"cause", cause.name}, {"advice", cause.advice}});
    evidence.row["nodes"] = sorted_by(std::move(evidence.row["nodes"]), "lost_percent");
    rows.push_back(std::move(evidence.row));
  }
  return sorted_by(std::move(rows), "lost_percent", "hand_overs_per_s");
}
}  // namespace

json list_missing(const PeerReplies& replies) {
  std::map<std::string, std::string> reasons;
  for (const PeerReply& peer : replies)
    for (const json& absent : json_fields::list(peer.reply, "absent"))
      if (std::string& reason = reasons[json_fields::text(absent, "node")]; reason.empty())
        reason = json_fields::text(absent, "reason");
  for (auto& [node, reason] : reasons)
    reason.insert(0, reason.empty() ? "it has failed, and has not rejoined" : "it has not rejoined: ");
  for (const PeerReply& peer : replies) {
    if (peer.missing.empty())
      reasons.erase(peer.node);
    else
      reasons[peer.node] = peer.missing;
  }
  json missing = json::array();
  for (const auto& [node, reason] : reasons)
    missing.push_back({{"node", node}, {"reason", reason}});
  return missing;
}

json join_activity(const PeerReplies& replies) {
  json nodes = json::array();
  json processes = json::array();
  for (const PeerReply& peer : replies) {
    if (const json& load = json_fields::field(peer.reply, "load"); load.is_object()) {
      nodes.push_back(load);
      nodes.back().update({{"node", peer.node}, {"slot", peer.slot}});
    }
    for (const json& row : json_fields::list(peer.reply, "processes")) {
      if (!row.is_object()) continue;
      processes.push_back(row);
      processes.back()["node"] = peer.node;
    }
  }
  return {{"nodes", sorted_by(std::move(nodes), "load", "wait_percent")},
          {"missing", list_missing(replies)},
          {"processes", sorted_by(std::move(processes), "load", "wait_percent")},
          {"files", join_files(replies)},
          {"contended", join_moving(replies)}};
}

Task<json> survey_activity(const InsightParts& parts, Duration interval, std::stop_token stop) {
  const json question = {{"ask", "activity"}, {"interval_ms", interval / std::chrono::milliseconds(1)}};
  json report = join_activity(co_await parts.queries.ask_all(question, interval + kSearchReplyLimit, std::move(stop)));
  report["interval_ms"] = question["interval_ms"];
  co_return report;
}

std::string process_in_words(const json& process) {
  if (!process.is_object()) return "an unknown process";
  std::vector<std::string> facts;
  if (const std::uint64_t pid = json_fields::number(process, "pid"); pid != 0)
    facts.push_back(fmt::format("PID {}", pid));
  if (const std::string user = json_fields::text(process, "user"); !user.empty())
    facts.push_back("user " + user);
  else if (process.contains("uid"))
    facts.push_back(fmt::format("UID {}", json_fields::number(process, "uid")));
  for (const char* name : {"container", "unit"})
    if (std::string owner = json_fields::text(process, name); !owner.empty()) facts.push_back(std::move(owner));
  std::string words = json_fields::text(process, "command");
  if (words.empty()) words = "a process";
  if (process.contains("child")) words = fmt::format("{}, a child of {}", json_fields::text(process, "child"), words);
  return facts.empty() ? words : fmt::format("{} ({})", words, fmt::join(facts, ", "));
}

std::string contended_in_words(const json& entry) {
  const std::string path = json_fields::text(entry, "path");
  return !path.empty() ? path
                       : fmt::format("{} {}", json_fields::text(entry, "type"), json_fields::number(entry, "number"));
}

}  // namespace corral
