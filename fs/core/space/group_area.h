/// The location of a resource group: its header and bitmaps, followed by its data blocks, which are addressed by index.
#pragma once

#include <cstdint>

#include "base/ondisk/layout.h"
#include "base/strong.h"

namespace corral {

class GroupArea {
 public:
  explicit GroupArea(const ondisk::ResourceGroupIndexEntry& entry)
      : address_(entry.addr), first_block_(entry.data0), blocks_(entry.data), length_(entry.length) {}

  BlockNo address() const { return address_; }             ///< of the header
  BlockNo first_block() const { return first_block_; }     ///< of the data area
  std::uint32_t blocks() const { return blocks_; }         ///< of the data area
  std::uint32_t length_blocks() const { return length_; }  ///< header and bitmaps
  bool contains(BlockNo block) const { return block >= first_block_ && block.value - first_block_.value < blocks_; }
  std::uint32_t index_of(BlockNo block) const { return static_cast<std::uint32_t>(block - first_block_); }
  BlockNo block_at(std::uint32_t index) const { return first_block_ + index; }

 private:
  BlockNo address_;
  BlockNo first_block_;
  std::uint32_t blocks_;
  std::uint32_t length_;
};

}  // namespace corral
