// corral freeze [-t SECONDS] [--for TIME] [--json] MOUNTPOINT, corral thaw [--json] MOUNTPOINT: blocks all writes to
// a volume while its device is copied.
#include <cstdint>
#include <cstdio>
#include <memory>
#include <optional>

#include <fmt/format.h>

#include "fs/control/reports/volume.h"
#include "tools/corral/commands.h"
#include "tools/corral/mounts.h"
#include "tools/corral/outcome.h"
#include "tools/input/typed_input.h"

namespace corral {

namespace {

constexpr int kAsItWas = 1;
constexpr std::uint64_t kLongestSeconds = std::uint64_t{7} * 86400;

struct FreezeArguments {
  std::string target;
  std::uint32_t timeout_seconds = 60;
  std::optional<std::uint64_t> for_seconds;  ///< then it thaws by itself
  bool json = false;
};

int change_state(const FreezeArguments& arguments, const nlohmann::json& request, const std::string& done) {
  const auto reply = reply_as<reports::FreezeChange>(command_mount_at(arguments.target, request));
  const int status = report_answer(reply, arguments.json, [&](const reports::FreezeChange& change) {
    fmt::print("{}: {}\n", arguments.target, change.changed ? done : change.message.value_or(""));
  });
  return reply && !reply->changed ? kAsItWas : status;
}

int run_freeze(const FreezeArguments& arguments) {
  const reports::FreezeRequest request{.timeout_ms = arguments.timeout_seconds * std::uint64_t{1000},
                                       .seconds = arguments.for_seconds};
  const std::string until = arguments.for_seconds ? fmt::format(", or for {} s", *arguments.for_seconds) : "";
  return change_state(arguments, request, "frozen: writes block on all nodes until corral thaw" + until);
}

}  // namespace

void add_freeze_command(CLI::App& app, int& status) {
  const auto arguments = std::make_shared<FreezeArguments>();
  CLI::App* command = app.add_subcommand("freeze", "Block writes on all nodes for a copy of the device");
  command->add_option("directory", arguments->target, "Mount point")->required();
  command
      ->add_option("-t,--timeout", arguments->timeout_seconds, "Seconds to wait for all nodes to quiesce (default 60)")
      ->transform(time_in_seconds())
      ->check(CLI::Range(1u, 86400u));
  command
      ->add_option("--for", arguments->for_seconds,
                   "Thaw automatically after this time, such as 90s, 10m or 1h (default: only by corral thaw)")
      ->transform(time_in_seconds())
      ->check(CLI::Range(std::uint64_t{1}, kLongestSeconds));
  command->add_flag("--json", arguments->json, "Report as JSON");
  command->callback([arguments, &status] { status = run_freeze(*arguments); });
}

void add_thaw_command(CLI::App& app, int& status) {
  const auto arguments = std::make_shared<FreezeArguments>();
  CLI::App* command = app.add_subcommand("thaw", "Resume writes to a frozen volume");
  command->add_option("directory", arguments->target, "Mount point on any node")->required();
  command->add_flag("--json", arguments->json, "Report as JSON");
  command->callback([arguments, &status] { status = change_state(*arguments, {{"command", "thaw"}}, "thawed"); });
}

}  // namespace corral
