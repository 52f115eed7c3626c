/// The last block of a file to which several nodes append in turn.
///
/// After a hand-over, an append must read the dinode and then the partly filled last block. That is mostly the block
/// which this node's previous append has left, so both are read at once. Like a read window (read_windows.h), the copy
/// is made under the inode's glock, and is valid until Glock::data_version() shows a change.
#pragma once

#include <cstdint>
#include <optional>

#include "base/memory/aligned_buffer.h"
#include "fs/core/inode.h"

namespace corral {

/// What a data block holds on the disk.
struct BlockCopy {
  BlockNo address;
  AlignedBuffer bytes;
};

class SharedTail {
 public:
  /// Whether the read of the dinode by a holder in this mode should be joined by fetch().
  bool wants_fetch(Volume& volume, const Inode& inode, GlockMode mode) const;
  /// The caller holds the glock in this mode, and has changed nothing yet. A failed read leaves no copy.
  Task<void> fetch(Volume& volume, Inode& inode, GlockMode mode);
  /// Every write calls this before it changes data or keeps the data version. Only an exclusive holder gets the copy.
  std::optional<BlockCopy> take(const LockedInode& inode);
  void drop_copy() { copy_.reset(); }

  /// Records an append. Returns true if the file has had another writer since the previous one.
  bool appended(std::uint64_t size_before, std::uint64_t size_after);
  /// The append has ended within this block.
  void expect(BlockNo last_block) { expected_ = last_block; }
  /// The last block that was fetched. An append has reached it on the disk, so it has its space in a thin pool.
  BlockNo fetched() const { return fetched_; }

 private:
  std::optional<std::uint64_t> own_size_;  ///< after this node's last append
  BlockNo expected_{};
  BlockNo fetched_{};
  std::optional<BlockCopy> copy_;
  std::uint64_t version_ = 0;  ///< of the copy
};

}  // namespace corral
