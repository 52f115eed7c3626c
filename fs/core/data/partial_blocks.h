/// Copies of the blocks that buffered writes cover only in part.
///
/// The disk takes whole blocks, and a WRITE carries only the new bytes, although the kernel has the rest in its page
/// cache. Without a copy, each append after an fsync would wait for a read, and so would each record that overwrites a
/// recycled log. Like a read window (read_windows.h), a copy is valid while Glock::data_version() stays the same.
#pragma once

#include <cstdint>
#include <map>
#include <span>
#include <vector>

#include "fs/core/data/file_data.h"

namespace corral {

/// The copies of one file. Each has the file's present bytes, and zeros past EOF.
class PartialBlocks {
 public:
  /// Empty if there is no copy.
  std::span<const std::byte> find(std::uint64_t block) const;
  /// `bytes` are the whole block as the disk has it. The file ends after `valid` of them.
  void insert(std::uint64_t block, std::span<const std::byte> bytes, std::uint64_t valid);
  /// Copies the blocks at both ends of a coming write, and reads ahead of a sequential one. An error leaves no copy,
  /// because it may lie in a block that the write does not need.
  Task<void> load(FileData& data, const LockedInode& file, std::uint64_t offset, std::size_t length);
  /// The file has these bytes now.
  void written(std::uint64_t offset, std::span<const std::byte> bytes);

 private:
  friend class PartialBlockTable;
  Task<void> load_block(FileData& data, const LockedInode& file, std::uint64_t block, std::uint64_t ahead_bytes);
  std::uint64_t bytes() const { return blocks_.size() * block_size_; }

  std::uint64_t block_size_ = 0;
  std::uint64_t version_ = 0;
  std::map<std::uint64_t, std::vector<std::byte>> blocks_;
  std::uint64_t next_ = 0;              ///< where the last write ended
  std::uint64_t sequential_bytes_ = 0;  ///< written in sequence up to there, with the short gaps
  std::uint64_t unreadable_until_ = 0;  ///< the end of a readahead that has failed
};

/// The copies of all open files. A writer takes its file's copies out, and returns them only if it has kept them true.
class PartialBlockTable {
 public:
  /// The holder is exclusive, has changed nothing yet, and has called keep_data_version().
  PartialBlocks take(const LockedInode& file, std::uint32_t block_size);
  /// The same holder returns them. All copies together take a sixteenth of the mount's `cache_bytes` at most.
  void keep(const LockedInode& file, PartialBlocks copies, std::uint64_t cache_bytes);
  /// For every other write that keeps the data version, and for the last close, after which the glock may be replaced.
  void drop(BlockNo inode);

 private:
  std::map<BlockNo, PartialBlocks> files_;
  std::uint64_t bytes_ = 0;
};

}  // namespace corral
