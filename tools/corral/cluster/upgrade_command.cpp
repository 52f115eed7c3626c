#include "tools/corral/cluster/upgrade_command.h"

#include <chrono>
#include <filesystem>
#include <thread>

#include <fmt/format.h>

#include "base/system_random.h"
#include "control/control_client.h"
#include "control/control_socket.h"
#include "tools/corral/outcome.h"

namespace corral {

namespace {
/// The new program replies only when it serves. That may have to wait for the recovery of another node.
constexpr std::chrono::minutes kLongestResult{2};
constexpr std::chrono::milliseconds kBetweenQuestions{50};
}  // namespace

UpgradeCommand::UpgradeCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("upgrade", "Switch a running mount to the installed program");
  CLI::Option* directory = command->add_option("directory", directory_, "Mount point, if this host has several");
  command->add_flag("--all", all_, "Upgrade all mounts of this host, one after the other")->excludes(directory);
  command->add_option("--program", program_,
                      "Run this mount.corral (default: the path that the mount was started from)");
  command->add_flag("--json", json_, "Report as JSON, one object for each mount");
  command->callback([this, &status] { status = run(); });
}

/// The old program replies only if it continues. Otherwise the connection closes, and the new one has the result.
Result<nlohmann::json> UpgradeCommand::upgrade(const CorralMount& mount) const {
  const std::string id = fmt::format("{:016x}", random_seed());
  nlohmann::json request{{"command", "upgrade"}, {"id", id}};
  if (!program_.empty()) request["program"] = std::filesystem::absolute(program_).string();
  // Once the request is sent, silence does not mean failure: no process replies while the programs change.
  Result<nlohmann::json> result = mount.ask({{"command", "status"}});
  if (!result && result.error().code() == ETIMEDOUT) return result;
  result = ask_mount(control_socket_path(mount.device_major, mount.device_minor), request, kLongestResult);
  if (!result && result.error().describe().contains("\"upgrade\" is not known"))
    return fail(EOPNOTSUPP, "its program is a release without upgrades; unmount it and mount it again");
  if (!result && result.error().code() != EPROTO && result.error().code() != ECONNRESET) return result;
  for (const auto give_up = std::chrono::steady_clock::now() + kLongestResult;;) {
    result = mount.ask({{"command", "upgrade-result"}, {"id", id}});
    const bool is_starting = !result && (result.error().code() == ETIMEDOUT || result.error().code() == ECONNRESET);
    if (!is_starting || std::chrono::steady_clock::now() >= give_up) return result;
    std::this_thread::sleep_for(kBetweenQuestions);
  }
}

Result<std::vector<CorralMount>> UpgradeCommand::selected() const {
  if (all_) return corral_mounts();
  const Result<CorralMount> one = mount_at_or_only(directory_, "specify one, or --all");
  if (!one) return std::unexpected(one.error());
  return std::vector{*one};
}

int UpgradeCommand::run() const {
  const Result<std::vector<CorralMount>> mounts = selected();
  if (!mounts) return report(directory_, std::unexpected(mounts.error()));
  int status = 0;
  for (const CorralMount& mount : *mounts) {
    Result<nlohmann::json> result = upgrade(mount);
    if (!result) {
      status = report(mount.directory, std::unexpected(result.error()));
      continue;
    }
    (*result)["directory"] = mount.directory;
    report_answer(result, json_, [&](const nlohmann::json& reply) {
      fmt::print("{}: now served by {}, after a pause of {} ms\n", mount.directory, reply.value("to", ""),
                 reply.value("pause_ms", 0));
    });
  }
  return status;
}

}  // namespace corral
