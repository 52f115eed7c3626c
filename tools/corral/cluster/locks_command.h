/// corral locks [-acp] [--json] MOUNTPOINT: which nodes and processes wait for which lock, and which ones hold it.
#pragma once

#include <string>

#include "fs/control/reports/locks.h"

namespace corral {

std::string locks_text(const reports::Locks& answer);

}  // namespace corral
