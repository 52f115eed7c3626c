/// The work on a volume that no request asks for.
#pragma once

#include "deploy/csi/driver.h"

namespace corral::csi {

struct UpkeepOptions {
  std::string kubelet_directory;
  bool upgrade_mounts = false;  ///< those that an earlier driver has made
};

/// Starts threads that run until the process exits. They keep the claims' locks and spare journals, format a blank
/// disk, end a hung mount, and remove unfinished claims.
void start_upkeep(Driver& driver, SharedVolume& volume, const UpkeepOptions& options);

}  // namespace corral::csi
