#include "tools/corral/volume/freeze_command.h"

#include <cstdio>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "tools/corral/mounts.h"
#include "tools/corral/outcome.h"
#include "tools/input/typed_input.h"

namespace corral {

namespace {

constexpr int kAsItWas = 1;
constexpr std::uint64_t kLongestSeconds = std::uint64_t{7} * 86400;

int report_change(const std::string& target, bool json, const Result<nlohmann::json>& answer, const char* done) {
  const bool changed = answer && answer->value("changed", false);
  const int status = report_answer(answer, json, [&](const nlohmann::json& words) {
    fmt::print("{}: {}\n", target, changed ? done : words.value("message", ""));
  });
  return status == 0 && !changed ? kAsItWas : status;
}

}  // namespace

FreezeCommand::FreezeCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("freeze", "Block writes on all nodes for a snapshot");
  command->add_option("directory", target_, "Mount point")->required();
  command->add_option("-t,--timeout", timeout_seconds_, "Seconds to wait for all nodes to quiesce (default 60)")
      ->transform(time_in_seconds())
      ->check(CLI::Range(1u, 86400u));
  command
      ->add_option("--for", for_seconds_,
                   "Thaw automatically after this time, such as 90s, 10m or 1h (default: only by corral thaw)")
      ->transform(time_in_seconds())
      ->check(CLI::Range(std::uint64_t{1}, kLongestSeconds));
  command->add_flag("--json", json_, "Report as JSON");
  command->callback([this, &status] { status = run(); });
}

int FreezeCommand::run() const {
  nlohmann::json request = {{"command", "freeze"}, {"timeout_ms", timeout_seconds_ * std::uint64_t{1000}}};
  if (for_seconds_) request["seconds"] = *for_seconds_;
  const Result<nlohmann::json> answer = command_mount_at(target_, request);
  const std::string until = for_seconds_ ? fmt::format(", or for {} s", *for_seconds_) : "";
  const int status =
      report_change(target_, json_, answer, ("frozen: writes block on all nodes until corral thaw" + until).c_str());
  const bool ignored = for_seconds_ && status == 0 && !answer->contains("seconds");
  if (ignored)
    fmt::print(stderr, "corral: {}: mounted by an older release, which cannot thaw automatically\n", target_);
  return status;
}

ThawCommand::ThawCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("thaw", "Resume writes to a frozen volume");
  command->add_option("directory", target_, "Mount point on any node")->required();
  command->add_flag("--json", json_, "Report as JSON");
  command->callback([this, &status] { status = run(); });
}

int ThawCommand::run() const {
  return report_change(target_, json_, command_mount_at(target_, {{"command", "thaw"}}), "thawed");
}

}  // namespace corral
