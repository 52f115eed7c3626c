#include "fs/services/service_lock.h"

#include <unistd.h>

namespace corral {

namespace {
/// Any owner ID that the kernel never uses. One is enough, because each lock has its own file.
constexpr std::uint64_t kFlockOwner = 0x636f7272616c;

FileLock flock_in(FileLockMode mode) {
  return {
      .kind = FileLockKind::flock, .mode = mode, .owner = kFlockOwner, .process = static_cast<std::uint32_t>(getpid())};
}

Task<void> ask_for(dlm::Lock& lock, bool wait, Completion<Result<>>& outcome) {
  outcome.set(co_await lock.acquire(dlm::Mode::exclusive, {.no_queue = !wait}));
}
}  // namespace

Task<Result<std::unique_ptr<dlm::Lock>>> take_named_lock(Executor& executor, ClusterNode& node, std::string name,
                                                         bool wait) {
  auto lock = std::make_unique<dlm::Lock>(node.lock_manager(), dlm::ResourceName(kServiceLocks, name), nullptr);
  Completion<Result<>> outcome(executor);
  // A request that is destroyed while it waits is cancelled in the background, so this never waits for its master.
  Scope asking(executor);
  asking.spawn(ask_for(*lock, wait, outcome));
  co_await outcome.wait_until_set_or_called_off();
  if (!outcome.is_set()) co_return fail(EINTR);
  CO_TRY_VOID(co_await outcome.wait());
  co_return std::move(lock);
}

std::unique_ptr<dlm::Lock> inherit_named_lock(ClusterNode& node, const std::string& name) {
  auto lock = std::make_unique<dlm::Lock>(node.lock_manager(), dlm::ResourceName(kServiceLocks, name), nullptr);
  const bool is_held = lock->adopt();
  CHECK_INVARIANT(is_held);
  return lock;
}

Task<Result<>> try_flock(ClusterNode& node, BlockNo file) {
  co_return co_await node.file_locks().set(file, flock_in(FileLockMode::write), nullptr);
}

Task<void> release_flock(ClusterNode& node, BlockNo file) {
  // An error means that the node has lost its membership, and its locks with it.
  static_cast<void>(co_await node.file_locks().set(file, flock_in(FileLockMode::unlocked), nullptr));
}

}  // namespace corral
