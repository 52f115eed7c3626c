/// The chunks that held no block of the volume at the cut. Writers overwrite them without a copy, so new files cost a
/// snapshot nothing. Bitmaps are read from the snapshot itself, when they are first needed.
///
/// What a damaged resource index or bitmap describes counts as used. The result thus depends only on the bytes of the
/// cut, and is the same each time that it is computed.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "base/disk/device.h"
#include "base/ondisk/geometry.h"
#include "fs/snapshot/chunks.h"

namespace corral::snapshot {

class FreeChunks {
 public:
  /// The device must outlive this object.
  explicit FreeChunks(Device& at_cut) : device_(at_cut) {}

  /// Reads the resource index. Call this first. Errors are the device's.
  Task<Result<>> open();
  /// Errors are the device's.
  Task<Result<ChunkSet>> in_region(std::uint64_t region);

 private:
  struct Group {
    BlockNo header;
    ByteRange data;
  };
  Task<Result<>> read_index();
  Task<Result<>> add_free(Group group, std::uint64_t region, ChunkSet& free);

  Device& device_;
  std::optional<ondisk::Geometry> geometry_;
  std::vector<Group> groups_;  ///< in ascending order; empty if the index is damaged
  RegionCache known_;
};

}  // namespace corral::snapshot
