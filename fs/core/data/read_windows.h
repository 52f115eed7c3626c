/// Readahead for sequential readers that get none from the kernel: their handles bypass the page cache because the file
/// has a writer, or the kernel asks for one page at a time.
///
/// A window is a copy of the bytes ahead of one reader. It is filled and read under the inode's glock, and is valid
/// while Glock::data_version() stays the same. So any change invalidates it, unless the holder calls writing().
#pragma once

#include <cstdint>
#include <list>
#include <span>

#include "base/memory/aligned_buffer.h"
#include "fs/core/data/file_data.h"

namespace corral {

class ReadWindows {
 public:
  /// FileData::read() of an open file. All windows together take a sixteenth of the mount's `cache_bytes` at most.
  Task<Result<std::size_t>> read(FileData& data, const LockedInode& inode, std::uint64_t offset,
                                 std::span<std::byte> out, std::uint64_t cache_bytes);
  /// The holder changes no other bytes than these, so the other windows stay valid.
  void writing(LockedInode& inode, std::uint64_t offset, std::size_t bytes);
  /// Must be called at the file's last close, after which its glock may be replaced.
  void drop(BlockNo inode);

 private:
  struct Window {
    BlockNo inode;
    std::uint64_t next = 0;  ///< where its reader's last read ended
    std::uint64_t version = 0;
    AlignedBuffer buffer{};
    std::uint64_t begin = 0;  ///< of the valid bytes, in the file
    std::uint64_t end = 0;
    /// What the reader has read since the last invalidation, and between the two before. They size the window.
    std::uint64_t read_bytes = 0;
    std::uint64_t read_bytes_before = 0;
    std::uint64_t unreadable_until = 0;  ///< the end of a fill that has failed

    void invalidate();
    Task<void> fill(FileData& data, const LockedInode& file, std::size_t wanted);
  };
  std::list<Window> windows_;  ///< most recently used first
};

}  // namespace corral
