/// Checks a volume that is not mounted, and repairs it.
///
/// Passes, in order: superblock, journals (replay), resource groups, inodes with all blocks they refer to, damaged
/// directories, duplicate blocks, names, system files, the cluster area, orphans, links, bitmaps, totals and seals.
/// Each sees what the ones before it decided, in a working copy; what is to be written goes to the device at the end,
/// in two steps: structures, then, when those are stable, the bitmaps and counts that follow from them. Cut off at any
/// moment, a further run finds what is left to do from the structures alone.
///
/// Memory: 4 bits for each block in use, 56 bytes for each directory, 640 KiB of cache. Where names do not fit inodes,
/// or inodes are damaged, 32 bytes for each inode, and what the repairs change.
#pragma once

#include "base/log.h"
#include "fs/fsck/findings.h"
#include "fs/fsck/volume.h"
#include "journal/journal_map.h"

namespace corral::fsck {

struct CheckOptions {
  /// Write to the device what was decided to be repaired.
  bool write = false;
  /// List all inodes from the beginning, as is done where something is wrong: to test that one way finds what the other
  /// does.
  bool list_inodes = false;
  /// Replay dirty journals and look no further if there was nothing else to do (preening).
  bool only_journals = false;
  /// If the device is shorter than the volume, discard what is past its end. Otherwise the check fails with ENXIO.
  bool truncate = false;
  /// Nobody has asked for this repair, as at boot. A root or master directory that is only likely is then refused.
  bool unattended = false;
  Progress progress{};
  /// Called with the journals that the check has found, before it writes anything. An error ends the check.
  std::function<Task<Result<>>(ondisk::Geometry, std::vector<JournalMap>)> before_writing{};
};

struct CheckReport {
  std::uint64_t findings = 0;
  std::uint64_t remaining = 0;  ///< not repaired
  bool complete = true;         ///< false: a declined repair made it impossible to go on
  std::uint64_t blocks = 0;     ///< of the volume
  std::uint64_t inodes = 0;
  std::uint64_t directories = 0;
  std::uint64_t bytes_read = 0;
};

/// Checks the volume on the device. Errors: the device's, or EINVAL where it is no GFS2 volume; damage is no error,
/// and neither are a few bad sectors (bad_sector_pass.h).
Task<Result<CheckReport>> check_volume(Executor& executor, Device& device, Findings& findings, CheckOptions options,
                                       Logger log);

}  // namespace corral::fsck
