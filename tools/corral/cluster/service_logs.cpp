#include "tools/corral/cluster/service_logs.h"

#include <algorithm>
#include <cstdio>
#include <limits>
#include <thread>
#include <vector>

#include <fmt/chrono.h>
#include <fmt/ranges.h>

#include "base/quoted.h"

namespace corral {

namespace {
using nlohmann::json;
constexpr Duration kFollowInterval = std::chrono::milliseconds(500);

struct NodeLine {
  std::uint64_t time_us;
  std::string node;
  std::string text;
};

/// Also advances `after` to the last line of each node.
std::vector<NodeLine> merge_logs(const reports::ServiceLogs& reply, std::map<std::string, std::uint64_t>& after) {
  std::vector<NodeLine> lines;
  for (const auto& [node, list] : reply.logs) {
    for (const reports::ServiceLogLine& line : list) {
      lines.push_back({line.time_us, node, line.text});
      after[node] = line.time_us;
    }
  }
  std::ranges::sort(lines, {}, &NodeLine::time_us);
  return lines;
}

void print_log_json(const std::vector<NodeLine>& lines, const json& unreachable, int indent) {
  json list = json::array();
  for (const NodeLine& line : lines)
    list.push_back({{"time_ms", line.time_us / 1000}, {"node", line.node}, {"text", line.text}});
  fmt::print("{}\n", json{{"lines", std::move(list)}, {"unreachable", unreachable}}.dump(indent, ' ', true));
}

void print_log_text(const std::vector<NodeLine>& lines) {
  for (NodeLine line : lines) {
    // Stack traces are indented with tabs, and some applications end their lines with CR LF.
    std::ranges::replace(line.text, '\t', ' ');
    if (line.text.ends_with('\r')) line.text.pop_back();
    fmt::print("{:%Y-%m-%d %H:%M:%S} {}: {}\n", fmt::localtime(static_cast<std::time_t>(line.time_us / 1'000'000)),
               escaped(line.node), escaped(line.text));
  }
}
}  // namespace

Result<> print_service_logs(const ServiceClient& client, const std::string& name, const LogsWanted& wanted) {
  TRY(const reports::ServiceList report, client.report());
  std::map<std::string, std::uint64_t> after;
  for (bool is_first = true; is_first || wanted.follow; is_first = false) {
    if (!is_first) std::this_thread::sleep_for(kFollowInterval);
    const std::uint32_t most = is_first ? wanted.lines : std::numeric_limits<std::uint32_t>::max();
    // Even if no old line is wanted, the last one shows where the new ones begin.
    const reports::ServiceRequest request{.logs = name, .lines = std::max(most, 1U), .after = after};
    TRY(const auto reply, reply_as<reports::ServiceLogs>(client.mount().command(request)));
    std::vector<NodeLine> lines = merge_logs(reply, after);
    // The log of a removed service is still shown.
    if (is_first && lines.empty()) TRY_VOID(ServiceClient::find(report, name));
    if (lines.size() > most) lines.erase(lines.begin(), lines.end() - most);
    if (wanted.as_json && (is_first || !lines.empty()))
      print_log_json(lines, reply.unreachable, wanted.follow ? -1 : 2);
    if (!wanted.as_json) print_log_text(lines);
    std::fflush(stdout);
    if (!wanted.as_json && is_first && !reply.unreachable.empty())
      fmt::print(stderr, "corral: the output on these nodes is missing, because they do not reply: {}\n",
                 escaped(fmt::format("{}", fmt::join(reply.unreachable, ", "))));
  }
  return {};
}

}  // namespace corral
