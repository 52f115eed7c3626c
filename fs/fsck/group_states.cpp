#include "fs/fsck/group_states.h"

#include <algorithm>

#include "base/ondisk/validate.h"

namespace corral::fsck {

using namespace ondisk;

void expect_bitmaps(Volume& volume, std::size_t index) {
  const auto& groups = volume.map.groups();
  const auto bytes_of = [&](const Group& group) { return std::size_t{group.length} << volume.geometry.block_shift(); };
  // The first groups hold the journals, and may be smaller than the others.
  const std::size_t fitting = WorkingCopy::kExpectedBytes / 2 / bytes_of(groups[groups.size() / 2]);
  const auto expect = [&](std::size_t next) {
    volume.disk.expect(volume.geometry.offset_bytes(groups[next].addr), bytes_of(groups[next]));
  };
  slide_window(index, groups.size(), expect, std::clamp<std::size_t>(fitting, 1, kReadsAhead));
}

Task<Result<GroupStates>> read_states(Volume& volume, const Group& group) {
  GroupStates states;
  const std::size_t count = group.data / kBlocksPerBitmapByte;
  states.bytes.reserve(count);
  for (std::uint32_t i = 0; i < group.length; ++i) {
    CO_TRY(const BlockBytes block, co_await volume.read(group.addr + i));
    states.lost |= !has_meta_type(block, i == 0 ? MetaType::resource_group : MetaType::resource_group_bitmap);
    for (std::size_t at = bitmap_offset(i); at < block.size() && states.bytes.size() < count; ++at)
      states.bytes.push_back(static_cast<std::uint8_t>(block[at]));
  }
  co_return states;
}

Task<Result<>> load_states(Volume& volume) {
  if (volume.map.has_states()) co_return Result<>{};
  for (std::size_t index = 0; const Group& group : volume.map.groups()) {
    expect_bitmaps(volume, index++);
    CO_TRY(const GroupStates states, co_await read_states(volume, group));
    for (std::size_t i = 0; i < states.bytes.size(); ++i)
      volume.map.set_on_disk_byte(group.first_index + i * kBlocksPerBitmapByte, states.bytes[i]);
  }
  co_return Result<>{};
}

}  // namespace corral::fsck
