#include "fs/fsck/block_map.h"

#include <algorithm>
#include <bit>
#include <new>

#include "base/check.h"

namespace corral::fsck {

using ondisk::BlockState;

/// calloc() gets large pieces from the system, which gives a page when it is first written to.
TwoBitMap::TwoBitMap(std::uint64_t places)
    : bytes_(static_cast<std::uint8_t*>(std::calloc(std::max<std::uint64_t>(1, (places + 3) / 4), 1))) {
  if (bytes_ == nullptr) throw std::bad_alloc();
}

BlockMap::BlockMap(std::vector<Group> groups) : groups_(std::move(groups)) {
  for (Group& group : groups_) {
    group.first_index = size_;
    size_ += group.data;
  }
  uses_ = TwoBitMap(size_);
}

const Group* BlockMap::group_with_header(BlockNo block) const {
  const auto behind = std::ranges::upper_bound(groups_, block, {}, &Group::addr);
  return behind != groups_.begin() && block < (behind - 1)->data0 ? &*(behind - 1) : nullptr;
}

const Group* BlockMap::find(BlockNo block) const {
  auto within = [block](const Group& group) { return block >= group.data0 && block < group.end(); };
  if (last_found_ < groups_.size() && within(groups_[last_found_])) return &groups_[last_found_];
  auto behind = std::upper_bound(groups_.begin(), groups_.end(), block,
                                 [](BlockNo place, const Group& group) { return place < group.data0; });
  if (behind == groups_.begin() || !within(*(behind - 1))) return nullptr;
  last_found_ = static_cast<std::size_t>(behind - groups_.begin()) - 1;
  return &groups_[last_found_];
}

std::uint64_t BlockMap::index_of(BlockNo block) const {
  const Group* group = find(block);
  CHECK_INVARIANT(group != nullptr);
  return group->first_index + (block - group->data0);
}

void BlockMap::set_on_disk_byte(std::uint64_t index, std::uint8_t byte) {
  if (!states_) states_.emplace(size_);
  states_->set_byte(index, byte);
}

BlockState BlockMap::on_disk(BlockNo block) const {
  CHECK_INVARIANT(states_);
  return static_cast<BlockState>(states_->get(index_of(block)));
}

void BlockMap::forget_pointers() {
  // Four at once: a dinode has both of its bits set.
  for (std::uint64_t index = 0; index < size_; index += 4) {
    const unsigned uses = uses_.byte(index);
    uses_.set_byte(index, static_cast<std::uint8_t>((uses & uses >> 1 & 0x55u) * 3));
  }
}

std::uint64_t BlockMap::count(Use use) const {
  // Four at once.
  const auto wanted = static_cast<unsigned>(use) * 0x55u;
  std::uint64_t blocks = 0;
  for (std::uint64_t index = 0; index < size_; index += 4) {
    const unsigned same = ~(uses_.byte(index) ^ wanted);
    blocks += static_cast<unsigned>(std::popcount(same & same >> 1 & 0x55u));
  }
  return blocks;
}

std::uint8_t BlockMap::wanted_byte(std::uint64_t index) const {
  // Four uses at once: data (01) and metadata (10) become "used" (01), dinode (11) stays.
  const unsigned uses = uses_.byte(index);
  const unsigned low = uses & 0x55u;
  const unsigned high = uses & 0xAAu;
  return static_cast<std::uint8_t>(low | high >> 1 | (high & low << 1));
}

std::optional<BlockNo> BlockMap::allocate(Use use) {
  CHECK_INVARIANT(states_);
  for (; search_group_ < groups_.size(); ++search_group_, search_from_ = 0) {
    const Group& group = groups_[search_group_];
    for (; search_from_ < group.data; ++search_from_) {
      const std::uint64_t index = group.first_index + search_from_;
      if (states_->get(index) != 0 || uses_.get(index) != 0) continue;
      uses_.set(index, static_cast<std::uint8_t>(use));
      return allocated_.emplace_back(group.data0 + search_from_++);
    }
  }
  return std::nullopt;
}

bool BlockMap::is_new(BlockNo block) const {
  return std::ranges::binary_search(allocated_, block);
}

}  // namespace corral::fsck
