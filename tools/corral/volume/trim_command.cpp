// corral trim [-o OFFSET] [-l LENGTH] [-m MINIMUM] [--json] MOUNTPOINT|DEVICE: tells the disk which blocks are free.
#include <cstdint>
#include <cstdio>
#include <limits>
#include <memory>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "tools/corral/byte_size.h"
#include "tools/corral/commands.h"
#include "tools/corral/outcome.h"
#include "tools/corral/volume/sole_mount.h"
#include "tools/input/typed_input.h"

namespace corral {

namespace {

struct TrimArguments {
  std::string target;
  std::uint64_t offset = 0;
  std::uint64_t length = std::numeric_limits<std::uint64_t>::max();
  std::uint64_t minimum = 0;
  bool json = false;
};

int run_trim(const TrimArguments& arguments) {
  const auto answer = command_volume(
      arguments.target,
      {{"command", "trim"}, {"start", arguments.offset}, {"length", arguments.length}, {"minimum", arguments.minimum}});
  return report_answer(answer, arguments.json, [&arguments](const nlohmann::json& trimmed) {
    const auto bytes = trimmed.value("bytes_trimmed", std::uint64_t{0});
    fmt::print("{}: {} ({} bytes) trimmed\n", arguments.target, describe_bytes(bytes), bytes);
    if (const auto groups = trimmed.value("groups_blocked", std::uint64_t{0}); groups != 0)
      fmt::print("{} resource group(s) were skipped, because a dead node is not recovered: see corral status\n",
                 groups);
    if (const auto groups = trimmed.value("groups_damaged", std::uint64_t{0}); groups != 0)
      fmt::print("{} resource group(s) were skipped, because they are corrupt or unreadable: see the mount's log\n",
                 groups);
  });
}

}  // namespace

void add_trim_command(CLI::App& app, int& status) {
  const auto arguments = std::make_shared<TrimArguments>();
  CLI::App* command = app.add_subcommand("trim", "Discard free blocks (like fstrim)");
  command->add_option("target", arguments->target, "Mount point, or device of an unmounted volume")->required();
  command->add_option("-o,--offset", arguments->offset, "Start of the range (default 0)")->transform(byte_size());
  command->add_option("-l,--length", arguments->length, "Length of the range (default: to the end)")
      ->transform(byte_size());
  command->add_option("-m,--minimum", arguments->minimum, "Skip free extents shorter than this")
      ->transform(byte_size());
  command->add_flag("--json", arguments->json, "Report as JSON");
  command->callback([arguments, &status] { status = run_trim(*arguments); });
}

}  // namespace corral
