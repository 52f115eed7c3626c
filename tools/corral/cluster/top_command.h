/// corral top [--once] [--json] [MOUNTPOINT]: what a mount does, as rates per second; as JSON its counters.
/// With --cluster it shows all nodes (tools/corral/insight/cluster_top.h).
#pragma once

#include <string>
#include <vector>

#include <CLI/CLI.hpp>

#include "base/result.h"
#include "fs/control/reports/counters.h"
#include "tools/corral/insight/cluster_top.h"
#include "tools/corral/mounts.h"

namespace corral {

/// Adds itself to the program; sets `status` when it has run: 0 done, 8 a mount could not be asked.
class TopCommand {
 public:
  TopCommand(CLI::App& app, int& status);
  TopCommand(const TopCommand&) = delete;
  TopCommand& operator=(const TopCommand&) = delete;

  /// The rates between two replies, as people read them.
  static std::string text(const std::string& directory, const reports::Counters& before,
                          const reports::Counters& after);

 private:
  int run() const;
  Result<std::vector<CorralMount>> mounts() const;
  int show_rates() const;
  int show_counters() const;
  std::string directory_;
  bool once_ = false;
  bool json_ = false;
  bool cluster_ = false;
  ActivityLayout layout_;
  double interval_seconds_ = 1;
};

}  // namespace corral
