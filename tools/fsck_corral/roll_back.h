/// Reverts a repair from its undo file.
///
/// The writes are reverted from the last to the first, with a flush wherever the repair had one. An interrupted
/// rollback therefore leaves a state that a power cut during the repair could have left too. It needs no record of its
/// progress: a sector is reverted only while it holds what the write put there.
#pragma once

#include <cstdint>
#include <vector>

#include "base/disk/device.h"
#include "tools/fsck_corral/undo_file.h"

namespace corral::undo {

struct LostRange {
  std::uint64_t offset_bytes = 0;
  std::uint64_t size_bytes = 0;
  bool in_journal = false;
};

struct RollBackReport {
  std::uint64_t reverted_bytes = 0;  ///< that differed from the state before the repair
  /// Bad sectors that the repair has overwritten. Nothing can make them unreadable again, so they stay as they are.
  std::vector<LostRange> lost{};
};

/// Verifies the whole file and the volume before the first write. Fails with ESTALE if the device holds another volume,
/// or if anything but this repair has written to the superblock, a journal or a saved sector.
Task<Result<RollBackReport>> roll_back(Device& device, const UndoFile& file, bool dry_run);

}  // namespace corral::undo
