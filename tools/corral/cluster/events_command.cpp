#include "tools/corral/cluster/events_command.h"

#include <cstdio>
#include <vector>

#include <fmt/chrono.h>
#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "tools/corral/mounts.h"
#include "tools/corral/outcome.h"
#include "tools/corral/text_table.h"

namespace corral {

using nlohmann::json;

namespace {

std::string local_time(std::int64_t time_ms) {
  return fmt::format("{:%Y-%m-%d %H:%M:%S}.{:03}", fmt::localtime(static_cast<std::time_t>(time_ms / 1000)),
                     time_ms % 1000);
}

void print_events(const json& reply) {
  std::vector<std::vector<std::string>> rows{{"Time", "Event", "About", "Reported by", ""}};
  for (const json& event : reply.value("events", json::array()))
    rows.push_back({local_time(event.value("time_ms", std::int64_t{0})), event.value("event", ""),
                    event.value("node", event.value("service", "")), event.value("by", ""), event.value("detail", "")});
  fmt::print("{}", text_table(rows));
}

}  // namespace

EventsCommand::EventsCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("events", "Show recent cluster events");
  command->add_option("directory", directory_, "Mount point, if this host has several");
  command->add_flag("--json", json_, "Report as JSON");
  command->callback([this, &status] { status = run(); });
}

int EventsCommand::run() const {
  const auto mount = mount_at_or_only(directory_, "specify one");
  const Result<json> reply = mount ? mount->ask({{"command", "events"}}) : std::unexpected(mount.error());
  return report_answer(reply, json_, print_events);
}

}  // namespace corral
