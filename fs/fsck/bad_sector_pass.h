/// Reports the bad sectors that a check has met, with the files that they belong to, and rewrites them. The other
/// passes have read them as zeros (salvage_device.h), so writing zeros changes nothing for a run that follows an
/// interruption.
#pragma once

#include <cstdint>
#include <vector>

#include "base/log.h"
#include "fs/fsck/salvage_device.h"
#include "fs/fsck/volume.h"

namespace corral::fsck {

/// Adjacent bad sectors.
struct BadRange {
  std::uint64_t offset_bytes = 0;
  std::uint64_t size_bytes = 0;
};

/// Adds a finding for each range, and returns those to rewrite. It runs before the repairs are written, while the
/// damaged files still have their names and pointers.
Task<Result<std::vector<BadRange>>> report_bad_sectors(Executor& executor, SalvageDevice& device, Volume& volume);

/// Writes zeros, which lets the disk remap the sectors. A range that stays unreadable counts as not repaired.
Task<Result<>> rewrite_bad_sectors(SalvageDevice& device, std::vector<BadRange> ranges, Findings& findings, Logger log);

}  // namespace corral::fsck
