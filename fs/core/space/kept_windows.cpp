#include "fs/core/space/kept_windows.h"

namespace corral {

namespace {
constexpr std::size_t kMostKeptWindows = 256;
}  // namespace

void KeptWindows::closed(InodeTable& inodes, Inode& inode) {
  if (!inode.window.is_resumed || inode.unlinked) {
    inode.window.reset();
    return;
  }
  std::erase(kept_, inode.address());
  kept_.push_back(inode.address());
  if (kept_.size() <= kMostKeptWindows) return;
  const InodeRef oldest = inodes.find(kept_.front());
  kept_.erase(kept_.begin());
  if (oldest != nullptr && oldest->opens == 0) oldest->window.reset();
}

}  // namespace corral
