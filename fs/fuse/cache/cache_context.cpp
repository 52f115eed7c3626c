#include "fs/fuse/cache/cache_context.h"

namespace corral {

KernelControl::Target CacheContext::target(BlockNo inode) const {
  const std::uint64_t node = numbers.to_node(inode);
  // A demotion may outlast the incarnation.
  const InodeRef known = cut_off || node == FUSE_ROOT_ID ? nullptr : filesystem->inodes().find(inode);
  const std::uint64_t generation = known ? references.generation_of(inode, known->formal_number()) : 0;
  return {.node = node, .generation = static_cast<std::uint32_t>(generation)};
}

bool CacheContext::is_final(const Error& error) const {
  const int code = error.code();
  return code == ESTALE || code == EROFS || code == EIO || code == ENOTCONN || cut_off;
}

Task<void> CacheContext::pass_directory_lock(BlockNo directory) {
  if (notification_locks || !control.reaches_mount())
    co_return co_await control.pass_directory_lock(numbers.to_node(directory));
  for (;;) {
    const Result<> passed = co_await control.lock_inode(target(directory));
    if (passed || is_final(passed.error())) break;
    co_await executor.sleep_for(kBetweenRetries);
  }
  co_await control.release_mount();
}

}  // namespace corral
