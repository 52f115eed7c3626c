/// corral locks [-acp] [--json] MOUNTPOINT: which nodes and processes wait for which lock, and which ones hold it.
#pragma once

#include <string>

#include <CLI/CLI.hpp>

#include "fs/control/reports/locks.h"

namespace corral {

/// Adds itself to the program; sets `status` when it has run: 0 done, 8 the mount could not be asked.
class LocksCommand {
 public:
  LocksCommand(CLI::App& app, int& status);
  LocksCommand(const LocksCommand&) = delete;
  LocksCommand& operator=(const LocksCommand&) = delete;

  static std::string text(const reports::Locks& answer);

 private:
  int run() const;
  std::string directory_;
  bool all_ = false;
  bool cluster_ = false;
  bool paths_ = false;
  bool json_ = false;
};

}  // namespace corral
