#include "fs/fsck/volume.h"

#include "fs/fsck/group_states.h"

namespace corral::fsck {

Task<Result<BlockBytes>> Volume::read(BlockNo block) {
  CHECK_INVARIANT(block.value < blocks);
  BlockBytes bytes(geometry.block_size());
  CO_TRY_VOID(co_await disk.fetch(geometry.offset_bytes(block), bytes));
  co_return bytes;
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
