/// corral events [--json] [MOUNTPOINT]: shows recent cluster events.
#pragma once

#include <string>

#include <CLI/CLI.hpp>

namespace corral {

/// Registers the subcommand. When it runs, it sets `status` to 0 for success, or 8 if the mount could not be queried.
class EventsCommand {
 public:
  EventsCommand(CLI::App& app, int& status);
  EventsCommand(const EventsCommand&) = delete;
  EventsCommand& operator=(const EventsCommand&) = delete;

 private:
  int run() const;
  std::string directory_;
  bool json_ = false;
};

}  // namespace corral
