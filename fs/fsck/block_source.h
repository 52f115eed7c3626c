/// What the checks of one inode need of a volume. fsck provides a working copy of the device (volume.h), and scrub the
/// blocks of a mounted inode under its glock.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include <fmt/format.h>

#include "base/async/task.h"
#include "base/ondisk/geometry.h"
#include "base/ondisk/layout.h"
#include "base/result.h"
#include "fs/fsck/findings.h"

namespace corral::fsck {

using BlockBytes = std::vector<std::byte>;

/// No volume has seen so many inodes.
constexpr std::uint64_t kFormalInoLimit = std::uint64_t{1} << 56;

constexpr std::size_t kReadsAhead = 128;

/// For a loop that has reached `index` of `count` items: calls `expect` for those that have just come within `window`.
void slide_window(std::size_t index, std::size_t count, const auto& expect, std::size_t window = kReadsAhead) {
  for (std::size_t next = index == 0 ? 0 : index + window - 1; next < count && next < index + window; ++next)
    expect(next);
}

class BlockSource {
 public:
  BlockSource(const ondisk::Geometry& shape, std::uint64_t device_bytes)
      : geometry(shape), blocks(device_bytes >> shape.block_shift()) {}
  virtual ~BlockSource() = default;

  /// Any block within the volume (checked), as metadata. One that was written for another address reads as zeros.
  virtual Task<Result<BlockBytes>> read(BlockNo block) = 0;
  /// Copies a block of file data, whatever it looks like.
  virtual Task<Result<>> copy_data(BlockNo from, BlockNo to) = 0;
  /// It will be read soon, and by itself.
  virtual void expect(BlockNo) {}
  /// Later reads see the change. The disk does not, until the repairs are committed.
  virtual void write(BlockNo block, std::span<const std::byte> bytes) = 0;
  /// The finding's words in one go; true if it is to be repaired.
  virtual bool found(Kind kind, BlockNo block, std::string problem, std::string repair) = 0;
  /// False for what is no data block of a resource group.
  virtual bool contains(BlockNo block) const = 0;
  /// Whether the bitmap has such a block in the state "used".
  virtual Task<Result<bool>> is_used(BlockNo block) = 0;
  /// A formal number for an inode that has lost its own.
  virtual std::uint64_t new_formal_ino() = 0;
  virtual std::uint32_t fs_format() const = 0;

  ondisk::Geometry geometry;
  std::uint64_t blocks;
};

}  // namespace corral::fsck
