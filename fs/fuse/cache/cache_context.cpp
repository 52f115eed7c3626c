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

void CacheContext::note_blocked_open(BlockNo inode) {
  ++blocked_opens;
  if (executor.now() < next_blocked_open_told_ || !on_blocked_open) return;
  next_blocked_open_told_ = executor.now() + std::chrono::minutes(10);
  on_blocked_open(fmt::format(
      "inode {}: an on-access scanner or IMA has blocked the mount process's own open for two seconds; a cached read "
      "beside another node's write may have been wrong; corral doctor names the setting",
      inode.value));
}

Task<void> CacheContext::pass_directory_lock(BlockNo directory) {
  if (notification_locks || !control.reaches_mount())
    co_return co_await control.pass_directory_lock(numbers.to_node(directory));
  for (;;) {
    const Result<> passed = co_await control.lock_inode(target(directory));
    if (passed || is_final(passed.error())) break;
    co_await executor.sleep_for(kBetweenRetries);
  }
}

}  // namespace corral
