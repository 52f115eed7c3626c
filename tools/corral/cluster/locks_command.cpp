#include "tools/corral/cluster/locks_command.h"

#include <cstdio>

#include <fmt/format.h>

#include "base/counted.h"
#include "base/quoted.h"
#include "fs/mount/insight/cluster_activity.h"
#include "journal/offline/find_paths.h"
#include "tools/corral/cluster/watched_volume.h"
#include "tools/corral/insight/lock_waits.h"
#include "tools/corral/outcome.h"

namespace corral {

using nlohmann::json;

namespace {

std::optional<BlockNo> inode_of(const json& resource) {
  if (resource.value("type", "") != "inode") return std::nullopt;
  return BlockNo(resource.value("number", std::uint64_t{0}));
}

Task<Result<>> find_paths_into(const VolumeReader& volume, std::set<BlockNo> wanted,
                               std::map<BlockNo, std::string>& paths) {
  CO_TRY(paths, co_await find_paths(volume, std::move(wanted)));
  co_return Result<>{};
}

/// Gives the resources of the answer that are inodes their paths.
Result<> add_paths(const std::string& directory, json& answer) {
  std::set<BlockNo> wanted;
  for (const json& resource : answer["resources"])
    if (auto inode = inode_of(resource)) wanted.insert(*inode);
  std::map<BlockNo, std::string> paths;
  TRY_VOID(with_watched_volume(device_behind(directory), [&](Executor&, const VolumeReader& volume) {
    return find_paths_into(volume, std::move(wanted), paths);
  }));
  for (json& resource : answer["resources"]) {
    const auto inode = inode_of(resource);
    if (const auto path = inode ? paths.find(*inode) : paths.end(); path != paths.end())
      resource["path"] = path->second;
  }
  return {};
}

/// What the locks of one answer are shown with.
class Lines {
 public:
  explicit Lines(const json& answer) : names_(answer.value("names", json::object())) {}

  std::string resource(const json& resource) const {
    std::string text = resource.value("resource", "?");
    if (resource.contains("number"))
      text = fmt::format("{} {}", resource.value("type", ""), resource.value("number", std::uint64_t{0}));
    if (resource.contains("path")) text += fmt::format(" {}", escaped(resource["path"].get<std::string>()));
    text += fmt::format(" ({})", resource.value("lockspace", ""));
    const auto master = resource.find("master");
    text += master == resource.end() || master->is_null() ? ", master unknown"
                                                          : ", master " + node(master->get<std::uint32_t>());
    for (const json& blocker : resource.value("blocked_by", json::array()))
      text += ", blocked until the journal of " + node(blocker.get<std::uint32_t>()) + " is replayed";
    text += '\n';
    for (const json& one : resource.value("locks", json::array()))
      text += lock(one);
    for (const json& one : resource.value("ranges", json::array()))
      text += range(one);
    return text;
  }

 private:
  std::string node(std::uint32_t slot) const {
    return names_.value(fmt::format("{}", slot), fmt::format("node {}", slot));
  }

  std::string seconds(const json& entry) const { return fmt::format("{:.3f} s", entry.value("for_ms", 0.0) / 1000); }

  std::string lock(const json& lock) const {
    const bool granted = lock.contains("granted") && lock["granted"].is_string();
    const bool waits = lock.contains("requested") && lock["requested"].is_string();
    std::string text = fmt::format("    {:<20}", node(lock.value("slot", 0u)));
    text += granted ? " has " + lock["granted"].get<std::string>() : "";
    text += waits ? fmt::format("{} wants {}, for {}", granted ? "," : "", lock["requested"].get<std::string>(),
                                seconds(lock))
                  : "";
    const json waits_for = lock.value("waits_for", json::array());
    for (std::size_t i = 0; i < waits_for.size(); ++i)
      text += (i == 0 ? ", behind " : ", ") + node(waits_for[i].value("slot", 0u));
    return text + '\n';
  }

  std::string range(const json& range) const {
    std::string text = fmt::format("    {:<20} process {} {} {} lock on bytes {} to {}", node(range.value("slot", 0u)),
                                   range.value("process", 0u), range.value("waiting", false) ? "wants" : "has",
                                   range.value("mode", ""), range.value("first", std::uint64_t{0}),
                                   range.value("last", std::uint64_t{0}));
    if (range.value("waiting", false)) text += ", for " + seconds(range);
    const json waits_for = range.value("waits_for", json::array());
    for (std::size_t i = 0; i < waits_for.size(); ++i)
      text += (i == 0 ? ", behind " : ", ") + node(waits_for[i].value("slot", 0u));
    return text + '\n';
  }

  json names_;
};

}  // namespace

LocksCommand::LocksCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("locks", "Show contended locks, with holders and waiters");
  command->add_option("directory", directory_, "Mount point")->required();
  CLI::Option* all = command->add_flag("-a,--all", all_, "Include uncontended locks");
  command->add_flag("-c,--cluster", cluster_, "Show the waiting processes of all nodes, with paths and holders")
      ->excludes(all);
  command->add_flag("-p,--paths", paths_, "Resolve inodes to paths by scanning the directories (slow)");
  command->add_flag("--json", json_, "Report as JSON");
  command->callback([this, &status] { status = run(); });
}

std::string LocksCommand::text(const json& answer) {
  const Lines lines(answer);
  std::string text;
  const json resources = answer.value("resources", json::array());
  for (const json& resource : resources)
    text += lines.resource(resource);
  if (const auto left_out = answer.value("resources_left_out", std::uint64_t{0}); left_out > 0)
    text += fmt::format("and {} more\n", left_out);
  const json glocks = answer.value("glocks_waited_for", json::array());
  if (!glocks.empty()) text += "Glocks of this mount that are changing state:\n";
  for (const json& glock : glocks)
    text += "    " + glock.get<std::string>() + '\n';
  if (const auto waiting = answer.value("waiting_requests", std::uint64_t{0}); waiting != 0)
    text += fmt::format("{} of this node {} for locks. corral locks --cluster names the holders.\n",
                        counted(waiting, "request", "requests"), waiting == 1 ? "waits" : "wait");
  const json contended = answer.value("contended", json::array());
  if (!contended.empty()) text += "Moving between nodes; corral top --cluster names the processes:\n";
  for (const json& one : contended)
    text += fmt::format("    {}, {:.0f} times a second\n", escaped(contended_in_words(one)),
                        one.value("hand_overs_per_s", 0.0));
  if (text.empty()) text = "This node sees no contended locks.\n";
  return text;
}

int LocksCommand::run() const {
  auto mount = mount_at(directory_);
  if (cluster_)
    return report_answer(mount ? ask_lock_waits(*mount) : std::unexpected(mount.error()), json_,
                         [](const json& report) { fmt::print("{}", lock_waits_text(report)); });
  auto answer = mount ? mount->ask({{"command", "locks"}, {"all", all_}}) : std::unexpected(mount.error());
  if (!answer) {
    fmt::print(stderr, "corral: {}\n", answer.error().describe());
    return kFailed;
  }
  if (const Result<> found = paths_ ? add_paths(directory_, *answer) : Result<>{}; !found)
    fmt::print(stderr, "corral: cannot resolve paths: {}\n", found.error().describe());
  if (json_) {
    fmt::print("{}\n", answer->dump(2, ' ', false, json::error_handler_t::replace));
  } else {
    fmt::print("{}", text(*answer));
  }
  return 0;
}

}  // namespace corral
