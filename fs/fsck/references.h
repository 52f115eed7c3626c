/// The blocks that the volume's files reference, found from the root and the master directory.
///
/// The walk needs no resource groups and no bitmaps, so it can judge them. It also never meets the files of an earlier
/// volume on the same disk. It reads all metadata, and takes two bits of memory for each block in use.
#pragma once

#include "fs/fsck/volume.h"

namespace corral::fsck {

class References {
 public:
  /// Changes nothing, and fails only where the device does.
  static Task<Result<References>> collect(Volume& volume);

  Use use(BlockNo block) const { return static_cast<Use>(uses_.get(block.value)); }
  /// The first referenced block from `begin` on, or `end` if there is none before it.
  BlockNo first(BlockNo begin, BlockNo end) const;
  bool any(BlockNo begin, BlockNo end) const { return first(begin, end) < end; }
  /// False if damage hides some of the users' files, which may then have any unreferenced block.
  bool complete() const { return complete_; }

 private:
  class Collector;
  explicit References(std::uint64_t blocks) : uses_(blocks) {}

  TwoBitMap uses_;
  bool complete_ = true;
};

}  // namespace corral::fsck
