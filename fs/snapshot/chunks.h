/// A snapshot copies the device in chunks, and keeps its maps by regions of chunks.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <unordered_map>

namespace corral::snapshot {

inline constexpr std::uint64_t kChunkBytes = std::uint64_t{64} << 10;
inline constexpr std::uint64_t kRegionChunks = 1024;
/// The most chunks that one request names.
inline constexpr std::uint64_t kRequestChunks = 16;

struct ByteRange {
  std::uint64_t offset = 0;
  std::uint64_t length = 0;

  std::uint64_t end() const { return offset + length; }
  std::uint64_t first_chunk() const { return offset / kChunkBytes; }
  std::uint64_t end_chunk() const { return (end() + kChunkBytes - 1) / kChunkBytes; }
  /// The part that is in a chunk of this range.
  ByteRange part_in(std::uint64_t chunk) const {
    const std::uint64_t begin = std::max(offset, chunk * kChunkBytes);
    return {begin, std::min(end(), (chunk + 1) * kChunkBytes) - begin};
  }
};
void fields(auto& visit, ByteRange& range) {
  visit(range.offset, range.length);
}

constexpr std::uint64_t region_of(std::uint64_t chunk) {
  return chunk / kRegionChunks;
}
constexpr std::uint64_t end_of_region(std::uint64_t chunk) {
  return (region_of(chunk) + 1) * kRegionChunks;
}

/// A set of chunks of one region. It takes their numbers on the device.
struct ChunkSet {
  bool contains(std::uint64_t chunk) const { return (words[chunk % kRegionChunks / 64] >> chunk % 64 & 1) != 0; }
  void add(std::uint64_t chunk) { words[chunk % kRegionChunks / 64] |= std::uint64_t{1} << chunk % 64; }
  void add(const ChunkSet& other) {
    for (std::size_t at = 0; at < words.size(); ++at)
      words[at] |= other.words[at];
  }

  std::array<std::uint64_t, kRegionChunks / 64> words{};
};
void fields(auto& visit, ChunkSet& set) {
  visit(set.words);
}

/// Sets that can be found out again. The cache starts over at about 5 MiB, which cover 2 TiB of the device.
class RegionCache {
 public:
  const ChunkSet* find(std::uint64_t region) const {
    const auto found = sets_.find(region);
    return found != sets_.end() ? &found->second : nullptr;
  }
  void add(std::uint64_t region, const ChunkSet& set) {
    if (sets_.size() >= kMostRegions && !sets_.contains(region)) sets_.clear();
    sets_[region].add(set);
  }

 private:
  static constexpr std::size_t kMostRegions = 32768;
  std::unordered_map<std::uint64_t, ChunkSet> sets_;
};

}  // namespace corral::snapshot
