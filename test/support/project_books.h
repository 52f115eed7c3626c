/// The offline check of directory quotas, for volumes in memory.
#pragma once

#include "journal/offline/project_check.h"
#include "test/support/manual_clock.h"
#include "test/support/simulated_device.h"

namespace corral::test {

/// The volume's journals must be clean, and its unlinked inodes freed.
inline Result<ProjectCheck> project_books(const DiskImage& image) {
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk(image);
  SimulatedDevice device(executor, disk, 1);
  TRY(const VolumeReader volume, run_to_end(clock, executor, VolumeReader::open(device)));
  return run_to_end(clock, executor, check_projects(volume, {}));
}

}  // namespace corral::test
