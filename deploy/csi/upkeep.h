/// The work on a volume that no request asks for.
#pragma once

#include "deploy/csi/ownership.h"
#include "deploy/csi/shared_volume.h"

namespace corral::csi {

/// Starts threads that run until the process exits. They keep the claims' locks and spare journals, and remove
/// unfinished claims. With `format` one formats a blank disk, and with `upgrade` one upgrades a mount that an earlier
/// driver has made.
void start_upkeep(SharedVolume& volume, Ownership& ownership, bool format, bool upgrade);

}  // namespace corral::csi
