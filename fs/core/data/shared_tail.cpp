#include "fs/core/data/shared_tail.h"

#include <utility>

namespace corral {

/// Other deferred holders may be writing, and dirty data is newer than the disk.
bool SharedTail::wants_fetch(Volume& volume, const Inode& inode, GlockMode mode) const {
  return expected_ && mode != GlockMode::deferred && inode.dirty == nullptr && !volume.cache.contains(inode.address());
}

/// The block may belong to another file by now. The copy is used only if the dinode still leads to its address.
Task<void> SharedTail::fetch(Volume& volume, Inode& inode, GlockMode mode) {
  // An exclusive holder has raised the version already, for the changes that it may make afterwards.
  const std::uint64_t version = inode.glock().data_version() - (mode == GlockMode::exclusive ? 1 : 0);
  BlockCopy copy{std::exchange(expected_, {}), AlignedBuffer(volume.geometry.block_size(), false)};
  if (!co_await volume.device.read(volume.geometry.offset_bytes(copy.address), copy.bytes.span())) co_return;
  fetched_ = copy.address;
  copy_ = std::move(copy);
  version_ = version;
}

std::optional<BlockCopy> SharedTail::take(const LockedInode& inode) {
  std::optional<BlockCopy> copy = std::exchange(copy_, std::nullopt);
  const bool is_first_change =
      inode.mode() == GlockMode::exclusive && inode.inode().glock().data_version() == version_ + 1;
  if (!is_first_change) copy.reset();
  return copy;
}

bool SharedTail::appended(std::uint64_t size_before, std::uint64_t size_after) {
  return std::exchange(own_size_, size_after).value_or(size_before) != size_before;
}

}  // namespace corral
