/// corral top --cluster: asks the local mount for a sample of all nodes, again and again. On a terminal it redraws the
/// screen and takes keys, as top(1) does. Otherwise it prints one report after the other.
#pragma once

#include <chrono>
#include <string>

#include "tools/corral/insight/activity_text.h"

namespace corral {

struct ClusterTopOptions {
  std::string directory;  ///< empty for the host's only mount
  std::chrono::milliseconds interval;
  bool once;
  bool json;
  ActivityLayout layout;
};

/// Returns the exit status.
int run_cluster_top(const ClusterTopOptions& options);

}  // namespace corral
