#include "tools/corral/volume/trim_command.h"

#include <cstdio>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "tools/corral/byte_size.h"
#include "tools/corral/outcome.h"
#include "tools/corral/volume/sole_mount.h"
#include "tools/input/typed_input.h"

namespace corral {

TrimCommand::TrimCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("trim", "Discard free blocks (like fstrim)");
  command->add_option("target", target_, "Mount point, or device of an unmounted volume")->required();
  command->add_option("-o,--offset", offset_, "Start of the range (default 0)")->transform(byte_size());
  command->add_option("-l,--length", length_, "Length of the range (default: to the end)")->transform(byte_size());
  command->add_option("-m,--minimum", minimum_, "Skip free extents shorter than this")->transform(byte_size());
  command->add_flag("--json", json_, "Report as JSON");
  command->callback([this, &status] { status = run(); });
}

int TrimCommand::run() const {
  const auto answer =
      command_volume(target_, {{"command", "trim"}, {"start", offset_}, {"length", length_}, {"minimum", minimum_}});
  return report_answer(answer, json_, [this](const nlohmann::json& trimmed) {
    const auto bytes = trimmed.value("bytes_trimmed", std::uint64_t{0});
    fmt::print("{}: {} ({} bytes) trimmed\n", target_, describe_bytes(bytes), bytes);
    if (const auto groups = trimmed.value("groups_blocked", std::uint64_t{0}); groups != 0)
      fmt::print("{} resource group(s) were skipped, because a dead node is not recovered: see corral status\n",
                 groups);
    if (const auto groups = trimmed.value("groups_damaged", std::uint64_t{0}); groups != 0)
      fmt::print("{} resource group(s) were skipped, because they are corrupt or unreadable: see the mount's log\n",
                 groups);
  });
}

}  // namespace corral
