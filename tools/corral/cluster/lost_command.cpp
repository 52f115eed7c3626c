#include "tools/corral/cluster/lost_command.h"

#include <algorithm>

#include <nlohmann/json.hpp>

#include "base/quoted.h"
#include "journal/offline/find_paths.h"
#include "tools/corral/cluster/watched_volume.h"
#include "tools/corral/mounts.h"
#include "tools/corral/outcome.h"
#include "tools/corral/text_table.h"

namespace corral {

using nlohmann::json;

namespace {

BlockNo block_in(const json& file, const char* key) {
  return BlockNo(file.value(key, std::uint64_t{0}));
}

Result<json> ask_for_lost_files(const CorralMount& mount) {
  json request{{"command", "lost"}};
  json all = json::array();
  for (;;) {
    TRY(json reply, mount.ask(request));
    json& list = reply["list"];
    if (list.empty()) {
      list = std::move(all);
      return reply;
    }
    request["after"] = json::array({list.back()["inode"], list.back()["generation"]});
    all.insert(all.end(), list.begin(), list.end());
  }
}

/// A file that no longer exists gets the path under which it was created, whose directories may be gone too.
void add_former_paths(json& list, const std::map<BlockNo, std::string>& existing) {
  std::map<BlockNo, const json*> gone;
  for (const json& file : list)
    if (file["exists"] == false && block_in(file, "directory").value != 0) gone[block_in(file, "inode")] = &file;
  for (json& file : list) {
    if (file["exists"] == true || block_in(file, "directory").value == 0) continue;
    std::string path = "/" + file.value("name", "");
    BlockNo directory = block_in(file, "directory");
    // The records of several losses may form a cycle.
    for (std::set<BlockNo> passed; gone.contains(directory) && passed.insert(directory).second;) {
      path.insert(0, "/" + gone[directory]->value("name", ""));
      directory = block_in(*gone[directory], "directory");
    }
    if (const auto top = existing.find(directory); top != existing.end())
      file["path"] = (top->second == "/" ? "" : top->second) + path;
  }
}

/// Otherwise a file that is missing on the disk may still be in the node's memory, or in a journal that awaits its
/// replay. A mount of release 0.4.0 lacks the command, and lists no file that is newer than its rejoin.
bool has_committed(const CorralMount& mount) {
  const Result<json> committed = mount.ask({{"command", "commit"}});
  if (committed || committed.error().code() != EINVAL) return committed.has_value();
  const Result<json> status = mount.ask({{"command", "status"}});
  return status && !status->value("withdrawn", false);
}

Task<Result<>> add_lost_paths(const VolumeReader& volume, json& list, bool is_replayed) {
  std::set<BlockNo> wanted;
  for (const json& file : list)
    wanted.insert({block_in(file, "inode"), block_in(file, "directory")});
  wanted.erase(BlockNo(0));
  std::map<BlockNo, std::uint64_t> generations;
  CO_TRY(auto paths, co_await find_paths(volume, std::move(wanted), &generations));
  for (auto& [inode, path] : paths)
    if (!is_utf8(path)) path = escaped(path);
  for (json& file : list) {
    const BlockNo inode = block_in(file, "inode");
    const bool exists = paths.contains(inode) && file["generation"] == generations[inode];
    if (exists || is_replayed) file["exists"] = exists;
    if (exists) file["path"] = paths[inode];
  }
  if (is_replayed) add_former_paths(list, paths);
  co_return Result<>{};
}

void print_lost_files(const json& reply) {
  std::vector<std::vector<std::string>> rows{{"Inode", "State", "Path"}};
  for (const json& file : reply["list"]) {
    const char* report = file.value("reported", false) ? "reported" : "unreported";
    rows.push_back({std::to_string(block_in(file, "inode").value), file.value("exists", true) ? report : "gone",
                    file.value("path", "-")});
  }
  std::ranges::sort(rows.begin() + 1, rows.end(), [](const auto& a, const auto& b) { return a[2] < b[2]; });
  const bool overflowed = reply.value("overflowed", false);
  fmt::print("{}", rows.size() > 1 || overflowed ? text_table(rows) : "No file has lost changes on this host.\n");
  if (overflowed) fmt::print("The record has overflowed, so any other file may have lost changes too.\n");
  fmt::print("Earlier losses are unknown: the record ends with a reboot or a power failure.\n");
}

}  // namespace

LostCommand::LostCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("lost", "List the files that may have lost changes");
  command->add_option("directory", directory_, "Mount point, if this host has several");
  command->add_flag("--json", json_, "Report as JSON");
  command->add_flag("--no-paths", without_paths_, "Do not read the volume's directories to find the paths");
  command->add_flag("--clear", clears_, "Accept the losses: empty the list, so that fsync no longer fails");
  command->callback([this, &status] { status = run(); });
}

int LostCommand::run() const {
  const auto mount = mount_at_or_only(directory_, "specify one");
  if (!mount) return report_answer(std::unexpected(mount.error()), json_, {});
  if (clears_)
    return report_answer(mount->ask({{"command", "lost"}, {"clear", true}}), json_, [](const json& reply) {
      fmt::print("Cleared the record of lost changes. Files in it: {}\n", reply.value("files", 0));
    });
  Result<json> reply = ask_for_lost_files(*mount);
  if (reply && !without_paths_ && !(*reply)["list"].empty()) {
    const bool is_replayed = has_committed(*mount);
    const Result<> found = with_watched_volume(
        device_behind(mount->directory),
        [&](Executor&, const VolumeReader& volume) { return add_lost_paths(volume, (*reply)["list"], is_replayed); });
    if (!found) reply = std::unexpected(found.error().within("cannot find the paths (try --no-paths)"));
  }
  return report_answer(reply, json_, print_lost_files);
}

}  // namespace corral
