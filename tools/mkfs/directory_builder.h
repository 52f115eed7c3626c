/// Makes a directory of a new volume. Its blocks lie one behind the other: dinode, hash table, leaves.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <string_view>
#include <vector>

#include "base/ondisk/directory_plan.h"
#include "base/ondisk/geometry.h"
#include "base/ondisk/layout.h"

namespace corral::mkfs {

using BlockBytes = std::vector<std::byte>;

class DirectoryBuilder {
 public:
  /// A directory of "." and "..".
  explicit DirectoryBuilder(const ondisk::Geometry& geometry);

  /// `type`: DT_*.
  void add(std::string_view name, std::uint8_t type);
  /// Blocks that the names added so far need, the dinode's included: known before any address is.
  std::uint64_t blocks() const;

  /// All blocks of the directory from its dinode's on, one behind the other. The dinode's size, height, depth, entries,
  /// blocks, payload format and hashed flag are set here; the rest is as in `dinode`. `children` are the inodes of the
  /// names, in order of adding.
  std::vector<BlockBytes> build(const ondisk::Dinode& dinode, const ondisk::InodeIdentity& parent,
                                std::span<const ondisk::InodeIdentity> children);

 private:
  ondisk::Geometry geometry_;
  std::vector<ondisk::NameEntry> entries_;
};

}  // namespace corral::mkfs
