#include "fs/core/file_stamps.h"

namespace corral {

Task<Result<>> put_own_stamp(Volume& volume, const LockedInode& inode) {
  if (has_own_stamp(inode)) co_return Result<>{};
  {
    CO_TRY(Transaction transaction, co_await volume.journal->begin({.blocks = 1, .revokes = 0}));
    // A stamp is no change by an application, so the inode does not become unsynced.
    CHECK_INVARIANT(inode.mode() == GlockMode::exclusive);
    auto& dinode = transaction.modify_as<ondisk::Dinode>(inode.block());
    const std::uint64_t stamp = inode.inode().stamp;
    dinode.stamp = stamp;
    dinode.stamped_ctime = stamp != 0 ? dinode.ctime.value() : 0;
    dinode.stamped_ctime_nanoseconds = stamp != 0 ? dinode.ctime_nanoseconds.value() : 0;
  }
  co_return co_await volume.journal->flush();
}

}  // namespace corral
