#include "tools/corral/insight/lock_waits.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/json_fields.h"
#include "base/quoted.h"
#include "fs/mount/insight/cluster_activity.h"
#include "fs/mount/insight/cluster_locks.h"
#include "tools/corral/insight/screen_text.h"
#include "tools/corral/insight/user_names.h"

namespace corral {

using nlohmann::json;

namespace {
constexpr std::size_t kLockColumns = 80;

std::string wait_text(const json& wait) {
  const auto detail = [](const std::string& text) { return wrapped(text, kLockColumns, 4, 6); };
  const std::string lock = json_fields::text(wait, "lock");
  const std::string path = json_fields::text(wait, "path");
  // A path is not cut, so that it can be copied.
  std::string text = fmt::format("{}{}\n", json_fields::flag(wait, "deadlock") ? "DEADLOCK: " : "",
                                 escaped(path.empty() ? lock : path));
  text += detail(fmt::format("waiter: node {}, {}", json_fields::text(wait, "node"),
                             process_in_words(json_fields::field(wait, "process"))));
  text += detail(fmt::format("waits:  {:.1f} s for {}{}", json_fields::real(wait, "for_ms") / 1000, lock,
                             json_fields::flag(wait, "retries") ? ", by asking again and again" : ""));
  for (const json& holder : json_fields::list(wait, "holders"))
    text += detail("holder: " + holder_in_words(holder));
  if (const std::uint64_t more = json_fields::number(wait, "more_holders"); more != 0)
    text += detail(fmt::format("holder: {} more", more));
  if (const std::string reason = json_fields::text(wait, "reason"); !reason.empty())
    text += detail("reason: " + reason);
  return text;
}
}  // namespace

Result<json> ask_lock_waits(const CorralMount& mount) {
  TRY(json report, mount.ask_cluster({{"command", "cluster-locks"}}));
  add_user_names(report);
  return report;
}

std::string lock_waits_text(const json& report) {
  std::string text = missing_nodes_text(report, kLockColumns);
  const json& waits = json_fields::list(report, "waits");
  for (const json& wait : waits)
    text += wait_text(wait);
  if (const std::uint64_t left_out = json_fields::number(report, "left_out"); left_out != 0)
    text += fmt::format("and {} more\n", left_out);
  if (std::ranges::any_of(waits, [](const json& wait) { return json_fields::flag(wait, "deadlock"); }))
    text += "These processes wait for each other, or their children do.\nIf that lasts, end one of them.\n";
  const json& local_locks = json_fields::list(report, "local_locks");
  if (waits.empty())
    text += fmt::format(
        "No process {}is waiting for a {}.\ncorral top --cluster shows the files that move between nodes.\n",
        text.empty() ? "" : "on the other nodes ", local_locks.empty() ? "lock" : "cluster lock");
  for (const json& node : local_locks)
    if (node.is_string())
      text += wrapped(
          fmt::format("The kernel of node {} keeps the file locks itself: run lslocks there.", node.get<std::string>()),
          kLockColumns, 0, 4);
  return text;
}

void add_holders_of_waiting(const CorralMount& mount, json& status) {
  if (json_fields::list(status, "waiting").empty()) return;
  const Result<json> report = ask_lock_waits(mount);
  if (!report) return;
  for (json& waiting : status["waiting"]) {
    for (const json& wait : json_fields::list(*report, "waits")) {
      if (json_fields::text(wait, "node") != json_fields::text(*report, "node") ||
          json_fields::number(wait, "thread") != json_fields::number(waiting, "process"))
        continue;
      for (const char* name : {"path", "holders", "more_holders", "deadlock"})
        waiting[name] = json_fields::field(wait, name);
      if (json_fields::text(waiting, "waits_for").empty()) waiting["waits_for"] = json_fields::text(wait, "lock");
      if (json_fields::text(waiting, "reason").empty()) waiting["reason"] = json_fields::text(wait, "reason");
      break;
    }
  }
}

}  // namespace corral
