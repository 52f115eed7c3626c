// corral events [--json] [MOUNTPOINT]: shows recent cluster events.
#include <cstdio>
#include <vector>

#include <fmt/chrono.h>
#include <fmt/format.h>

#include "fs/control/reports/status.h"
#include "tools/corral/commands.h"
#include "tools/corral/mounts.h"
#include "tools/corral/outcome.h"
#include "tools/corral/text_table.h"

namespace corral {

namespace {

std::string local_time(std::int64_t time_ms) {
  return fmt::format("{:%Y-%m-%d %H:%M:%S}.{:03}", fmt::localtime(static_cast<std::time_t>(time_ms / 1000)),
                     time_ms % 1000);
}

void print_events(const reports::Events& reply) {
  std::vector<std::vector<std::string>> rows{{"Time", "Event", "About", "Reported by", ""}};
  for (const nlohmann::json& fields : reply.events) {
    const auto event = decode<reports::Event>(fields).value_or(reports::Event{.detail = json_line(fields)});
    rows.push_back({local_time(event.time_ms.value_or(0)), event.event, event.node.value_or(event.service.value_or("")),
                    event.by, event.detail});
  }
  fmt::print("{}", text_table(rows));
}

struct EventsArguments {
  std::string directory;
  bool json = false;
};

int run_events(const EventsArguments& arguments) {
  const auto mount = mount_at_or_only(arguments.directory, "specify one");
  const auto reply = mount ? mount->ask({{"command", "events"}}) : std::unexpected(mount.error());
  return report_answer(reply_as<reports::Events>(reply), arguments.json, print_events);
}

}  // namespace

void add_events_command(CLI::App& app, int& status) {
  const auto arguments = std::make_shared<EventsArguments>();
  CLI::App* command = app.add_subcommand("events", "Show recent cluster events");
  command->add_option("directory", arguments->directory, "Mount point, if this host has several");
  command->add_flag("--json", arguments->json, "Report as JSON");
  command->callback([arguments, &status] { status = run_events(*arguments); });
}

}  // namespace corral
