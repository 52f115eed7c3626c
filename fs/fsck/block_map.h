/// What each block of the resource groups is, as what refers to it says: two bits a block, and next to nothing for long
/// runs of free ones. Where repairs are to be made, as much again for what the bitmaps on the disk say.
#pragma once

#include <cstdint>
#include <cstdlib>
#include <memory>
#include <optional>
#include <vector>

#include "base/ondisk/layout.h"
#include "base/strong.h"

namespace corral::fsck {

/// A resource group as the index has it (struct gfs2_rindex), checked.
struct Group {
  BlockNo addr;
  std::uint32_t length = 0;  ///< blocks of header and bitmaps
  BlockNo data0;
  std::uint32_t data = 0;         ///< data blocks, a multiple of 4
  std::uint64_t first_index = 0;  ///< place of data0 in the map

  BlockNo end() const { return data0 + data; }
};

/// What refers to a block, as far as it decides which inodes may share it and what the bitmap must say.
enum class Use : std::uint8_t { none = 0, data = 1, metadata = 2, dinode = 3 };

constexpr ondisk::BlockState state_for(Use use) {
  if (use == Use::dinode) return ondisk::BlockState::dinode;
  return use == Use::none ? ondisk::BlockState::free : ondisk::BlockState::used;
}

/// Two bits for each of many places, 0 at first. Pages of memory in which nothing was ever set are not taken.
class TwoBitMap {
 public:
  TwoBitMap() = default;
  explicit TwoBitMap(std::uint64_t places);

  std::uint8_t get(std::uint64_t place) const { return bytes_[place / 4] >> (place % 4 * 2) & 3; }
  void set(std::uint64_t place, std::uint8_t value) {
    const auto shift = static_cast<int>(place % 4 * 2);
    set_byte(place, static_cast<std::uint8_t>((bytes_[place / 4] & ~(3 << shift)) | (value << shift)));
  }
  /// Four places at once; `place` is a multiple of 4.
  std::uint8_t byte(std::uint64_t place) const { return bytes_[place / 4]; }
  void set_byte(std::uint64_t place, std::uint8_t byte) {
    if (bytes_[place / 4] != byte) bytes_[place / 4] = byte;
  }

 private:
  struct Free {
    void operator()(std::uint8_t* bytes) const { std::free(bytes); }
  };
  std::unique_ptr<std::uint8_t[], Free> bytes_;
};

class BlockMap {
 public:
  BlockMap() = default;
  /// Groups in order of their places, none overlapping. Sets their first_index.
  explicit BlockMap(std::vector<Group> groups);

  const std::vector<Group>& groups() const { return groups_; }
  std::vector<Group>& groups() { return groups_; }
  std::uint64_t size() const { return size_; }
  /// False for what is no data block of a group.
  bool contains(BlockNo block) const { return find(block) != nullptr; }
  /// The group whose header or bitmap the block is, or null.
  const Group* group_with_header(BlockNo block) const;

  /// The states on the disk, which load_states() brings (group_states.h): four as they stand in one byte of the bitmap;
  /// `index` is a multiple of 4.
  void set_on_disk_byte(std::uint64_t index, std::uint8_t byte);
  bool has_states() const { return states_.has_value(); }
  /// Needs them (checked). The block lies in a group (checked).
  ondisk::BlockState on_disk(BlockNo block) const;

  Use use(BlockNo block) const { return static_cast<Use>(uses_.get(index_of(block))); }
  void set_use(BlockNo block, Use use) { uses_.set(index_of(block), static_cast<std::uint8_t>(use)); }
  /// Only the dinodes keep their use.
  void forget_pointers();
  /// How many blocks have that use.
  std::uint64_t count(Use use) const;
  /// What the bitmap's byte must be.
  std::uint8_t wanted_byte(std::uint64_t index) const;

  /// A block that is free on the disk as well as by use, searched from the last one given; its use becomes `use`. Needs
  /// the states on the disk (checked).
  std::optional<BlockNo> allocate(Use use);
  /// True for a block that allocate() has given out.
  bool is_new(BlockNo block) const;

 private:
  const Group* find(BlockNo block) const;
  std::uint64_t index_of(BlockNo block) const;

  std::vector<Group> groups_;
  std::uint64_t size_ = 0;
  std::optional<TwoBitMap> states_;
  TwoBitMap uses_;
  mutable std::size_t last_found_ = 0;
  std::size_t search_group_ = 0;
  std::uint64_t search_from_ = 0;
  std::vector<BlockNo> allocated_;  ///< in ascending order
};

}  // namespace corral::fsck
