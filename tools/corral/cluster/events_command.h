/// corral events [--json] [MOUNTPOINT]: what has happened to a mount and its cluster.
#pragma once

#include <string>

#include <CLI/CLI.hpp>

namespace corral {

/// Adds itself to the program; sets `status` when it has run: 0 shown, 8 a mount could not be asked.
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
