/// The blocks that no user's file may point to: the groups' headers and bitmaps, the journals and the cluster area.
///
/// GFS2 has no checksums on pointers. A write through a corrupt one, or the reuse of a block that was freed through it,
/// would turn the damage of one file into that of the whole volume.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>

#include "base/strong.h"

namespace corral {

class SystemExtents {
 public:
  /// Extents of a corrupt volume may overlap, so they are merged.
  void add(BlockNo start, std::uint64_t length) {
    BlockNo end = start + length;
    for (auto next = starts_.lower_bound(start); next != starts_.end() && next->second <= end;
         next = starts_.erase(next)) {
      start = std::min(start, next->second);
      end = std::max(end, next->first);
    }
    starts_.emplace(end, start);
  }

  bool overlap(BlockNo start, std::uint64_t length) const {
    const auto next = starts_.upper_bound(start);
    return next != starts_.end() && next->second < start + length;
  }

 private:
  std::map<BlockNo, BlockNo> starts_;  ///< by the extent's end
};

}  // namespace corral
