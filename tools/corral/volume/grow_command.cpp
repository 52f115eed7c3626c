#include "tools/corral/volume/grow_command.h"

#include <cstdio>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "base/counted.h"
#include "tools/corral/byte_size.h"
#include "tools/corral/outcome.h"
#include "tools/corral/volume/sole_mount.h"

namespace corral {

namespace {

void print(const std::string& target, const nlohmann::json& answer, bool dry_run) {
  const auto block_size = answer.value("block_size", std::uint64_t{0});
  const auto bytes = [&](const char* field) {
    return describe_bytes(answer.value(field, std::uint64_t{0}) * block_size);
  };
  const auto groups = answer.value("groups", std::uint64_t{0});
  if (groups == 0) {
    fmt::print("{}: nothing to add; the device has {} more than the volume, and the minimum growth is 32 MiB\n", target,
               bytes("spare_blocks"));
    return;
  }
  fmt::print("{}: {} {}, {} in {} blocks; {} in total\n", target, counted(groups, "resource group"),
             dry_run ? "would be added" : "added", bytes("blocks"), answer.value("blocks", std::uint64_t{0}),
             bytes("total_blocks"));
}

}  // namespace

GrowCommand::GrowCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("grow", "Grow a volume to fill its device (like gfs2_grow)");
  command->add_option("target", target_, "Mount point, or device of an unmounted volume")->required();
  command->add_flag("-T,--test", dry_run_, "Dry run: show what would be added");
  command->add_flag("--json", json_, "Report as JSON");
  command->callback([this, &status] { status = run(); });
}

int GrowCommand::run() const {
  const auto answer = command_volume(target_, {{"command", "grow"}, {"dry_run", dry_run_}});
  return report_answer(answer, json_, [this](const nlohmann::json& grown) { print(target_, grown, dry_run_); });
}

}  // namespace corral
