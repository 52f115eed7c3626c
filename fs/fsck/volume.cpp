#include "fs/fsck/volume.h"

#include <utility>

#include "base/ondisk/validate.h"
#include "fs/fsck/group_states.h"

namespace corral::fsck {

Task<Result<BlockBytes>> Volume::read_data(BlockNo block) {
  CHECK_INVARIANT(block.value < blocks);
  BlockBytes bytes(geometry.block_size());
  CO_TRY_VOID(co_await disk.fetch(geometry.offset_bytes(block), bytes));
  co_return bytes;
}

Task<Result<BlockBytes>> Volume::read(BlockNo block) {
  CO_TRY(BlockBytes bytes, co_await read_data(block));
  const ondisk::Seal seal = ondisk::seal_of(bytes, block);
  if (seal == ondisk::Seal::misplaced) co_return BlockBytes(bytes.size());
  const auto& header = ondisk::view<ondisk::MetaHeader>(bytes);
  if (seal != ondisk::Seal::broken || !(epoch ? ondisk::has_epoch(bytes, epoch) : header.magic == ondisk::kMagic))
    co_return bytes;
  if (on_flip && ondisk::find_flipped_bit(bytes, block)) {
    const auto restore = std::exchange(on_flip, {});
    CO_TRY_VOID(co_await restore());
    co_return co_await read(block);
  }
  broken_seals.try_emplace(block, owner_of(block, header.meta_type()), header.meta_type());
  co_return bytes;
}

BlockNo Volume::owner_of(BlockNo block, ondisk::MetaType type) const {
  if (const Group* group = map.group_with_header(block)) return group->addr;
  return type == ondisk::MetaType::dinode || type == ondisk::MetaType::resource_group ? block : inode_in_check;
}

void Volume::write(BlockNo block, std::span<const std::byte> bytes) {
  if (broken_seals.contains(block) && ondisk::epoch_of(bytes)) return write_data(block, bytes);
  BlockBytes sealed(bytes.begin(), bytes.end());
  ondisk::seal(sealed, block, epoch);
  write_data(block, sealed);
}

Task<Result<>> Volume::copy_data(BlockNo from, BlockNo to) {
  CO_TRY(const BlockBytes bytes, co_await read_data(from));
  write_data(to, bytes);
  co_return Result<>{};
}

/// The blocks of a quota_change file are its data, and have seals.
bool Volume::is_metadata(BlockNo block, std::span<const std::byte> bytes) const {
  if (!map.contains(block)) return map.group_with_header(block) != nullptr;
  if (map.use(block) == Use::data)
    return ondisk::has_meta_type(bytes, ondisk::MetaType::quota_change) && ondisk::is_addressed_to(bytes, block);
  return map.use(block) != Use::none;
}

Task<Result<bool>> Volume::is_used(BlockNo block) {
  CO_TRY_VOID(co_await load_states(*this));
  co_return map.on_disk(block) == ondisk::BlockState::used;
}

Result<> Volume::excuse(Result<> done) {
  if (done || done.error().kind() == ErrorKind::device) return done;
  findings.failed();
  return {};
}

}  // namespace corral::fsck
