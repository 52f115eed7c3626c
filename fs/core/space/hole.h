/// What the allocator must know about a hole in a file to place the hole's blocks by their offset (region_placement.h).
#pragma once

#include <cstdint>

#include <boost/container/static_vector.hpp>

#include "base/strong.h"

namespace corral {

/// A file is divided into aligned zones of this many blocks, and a resource group into regions of the same size. With
/// 4 KiB blocks that is almost 4 MiB, so that few read requests cross the end of a region. It is exactly what two
/// indirect blocks map, so that a write finds its neighbours in the indirect block that it must read anyway.
constexpr std::uint32_t kZoneBlocks = 2 * 509;

/// A write that skips at most this many blocks past EOF is probably just ahead of other writes, which will fill the
/// gap.
constexpr std::uint32_t kMostGapBlocks = 256;

/// The part of a write that needs new blocks. It lies within one zone.
struct Hole {
  /// A mapped block of the same zone.
  struct Neighbour {
    FileBlock block;
    BlockNo address;
  };

  BlockNo dinode;
  std::uint64_t file_blocks = 0;  ///< the file's size
  FileBlock first;                ///< the first unmapped block of the write
  std::uint32_t length = 0;       ///< the unmapped blocks of the write that follow each other from `first` on
  std::uint32_t span = 0;         ///< from `first` to the end of the write
  std::uint32_t data_blocks = 0;  ///< the unmapped blocks within `span`
  /// At most one neighbour on each side. The nearer one comes first.
  boost::container::static_vector<Neighbour, 2> neighbours{};
  /// The address of the block before `first`, if that is the last block of the previous zone. Otherwise 0.
  BlockNo predecessor{};
  /// The unmapped blocks before `first`, if the hole is past EOF and they are at most kMostGapBlocks. Otherwise 0.
  std::uint32_t gap = 0;
  bool deserves_region = false;  ///< if no neighbour has space beside it

  std::uint32_t offset_in_zone() const { return static_cast<std::uint32_t>(first.value % kZoneBlocks); }
  bool is_past_eof() const { return first.value >= file_blocks; }
};

}  // namespace corral
