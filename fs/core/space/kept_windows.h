/// The allocation windows of closed files that are likely to grow again, such as logs that are reopened for each line.
///
/// Other files lose their window at the last close, so that small files stay packed. The number of kept windows is
/// bounded, because each one slows down searches and keeps its resource group in memory.
#pragma once

#include <vector>

#include "fs/core/inode.h"

namespace corral {

class KeptWindows {
 public:
  /// Call this at the inode's last close.
  void closed(InodeTable& inodes, Inode& inode);

 private:
  std::vector<BlockNo> kept_;  ///< the inodes, least recently closed first
};

}  // namespace corral
