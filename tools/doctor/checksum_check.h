/// Estimates how much of a volume's metadata has checksums.
#pragma once

#include "journal/offline/volume_reader.h"
#include "tools/doctor/finding.h"

namespace corral::doctor {

/// Reads a few hundred blocks without a lock. The other checks report a volume that is too damaged for that.
Task<void> check_checksums(Executor& executor, const VolumeReader& volume, Findings& findings);

}  // namespace corral::doctor
