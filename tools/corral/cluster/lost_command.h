/// corral lost [--json] [--no-paths] [--clear] [MOUNTPOINT]: lists the files that may have lost changes on this node.
#pragma once

#include <string>

#include <CLI/CLI.hpp>

namespace corral {

/// Registers the subcommand. When it runs, it sets `status` to 0 for success, or 8 if the mount could not be queried.
class LostCommand {
 public:
  LostCommand(CLI::App& app, int& status);
  LostCommand(const LostCommand&) = delete;
  LostCommand& operator=(const LostCommand&) = delete;

 private:
  int run() const;
  std::string directory_;
  bool json_ = false;
  bool without_paths_ = false;
  bool clears_ = false;
};

}  // namespace corral
