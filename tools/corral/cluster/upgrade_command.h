/// corral upgrade [--program PATH] [--json] [--all | MOUNTPOINT]: replaces the program that serves a mount, without
/// unmounting it.
#pragma once

#include <string>
#include <vector>

#include <CLI/CLI.hpp>

#include "tools/corral/mounts.h"

namespace corral {

/// Adds itself to the program. Sets `status` to 0 if every mount runs the new program, and else to 8.
class UpgradeCommand {
 public:
  UpgradeCommand(CLI::App& app, int& status);
  UpgradeCommand(const UpgradeCommand&) = delete;
  UpgradeCommand& operator=(const UpgradeCommand&) = delete;

 private:
  int run() const;
  Result<std::vector<CorralMount>> selected() const;
  Result<nlohmann::json> upgrade(const CorralMount& mount) const;

  std::string directory_;
  std::string program_;
  bool all_ = false;
  bool json_ = false;
};

}  // namespace corral
