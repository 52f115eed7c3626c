#include "fs/fuse/requests/lock_requests.h"

#include "fs/fuse/kernel/caller_syscall.h"
#include "fs/fuse/kernel/encode.h"

namespace corral {

void RecordLockOwners::add(BlockNo inode, std::uint64_t handle, std::uint64_t owner) {
  if (!known_.emplace(inode, handle, owner).second) return;
  by_owner_.emplace(inode, owner, handle);
  ledger_.note_lock_owner(inode, handle, owner, true);
}

RecordLockOwners::Entries::iterator RecordLockOwners::erase(Entries::iterator entry) {
  const auto& [inode, handle, owner] = *entry;
  ledger_.note_lock_owner(inode, handle, owner, false);
  by_owner_.erase({inode, owner, handle});
  return known_.erase(entry);
}

void RecordLockOwners::keep_only(const HeldFileLocks& held) {
  for (auto at = known_.begin(); at != known_.end();)
    at = held.any_on(std::get<0>(*at)) ? std::next(at) : erase(at);
}

bool RecordLockOwners::remove(BlockNo inode, std::uint64_t owner) {
  for (bool found = false;; found = true) {
    const auto at = by_owner_.lower_bound({inode, owner, 0});
    if (at == by_owner_.end() || std::get<0>(*at) != inode || std::get<1>(*at) != owner) return found;
    erase(known_.find({inode, std::get<2>(*at), owner}));
  }
}

std::vector<std::uint64_t> RecordLockOwners::remove_handle(BlockNo inode, std::uint64_t handle) {
  std::vector<std::uint64_t> owners;
  auto at = known_.lower_bound({inode, handle, 0});
  while (at != known_.end() && std::get<0>(*at) == inode && std::get<1>(*at) == handle) {
    owners.push_back(std::get<2>(*at));
    at = erase(at);
  }
  return owners;
}

/// Tracks a SETLKW from its arrival to its reply.
class LockRequests::Waiting final : public LockWaiter {
 public:
  Waiting(LockRequests& requests, const fuse_in_header& header)
      : requests_(requests), unique_(header.unique), thread_(header.pid) {
    requests_.waiting_.emplace(unique_, this);
  }
  ~Waiting() override { requests_.waiting_.erase(unique_); }
  bool of_process() const override { return !waits_for_open_file_lock(thread_); }

 private:
  LockRequests& requests_;
  std::uint64_t unique_;
  std::uint32_t thread_;
};

Task<void> LockRequests::set(Request request, BlockNo inode, bool wait) {
  if (!served()) co_return request.fail(ENOSYS);
  Result<FileLock> wanted = decode_lock(request.fixed<fuse_lk_in>());
  if (!wanted) co_return request.fail(wanted.error().code());
  Result<> done;
  if (wanted->mode == FileLockMode::unlocked)
    done = co_await unlock(request, inode, *wanted);
  else
    done = co_await lock(request, inode, wait, *wanted);
  const bool was_suspended = suspended_.erase(request.header().unique) != 0;
  if (was_suspended && !done && done.error().code() == EINTR && !ended_)
    co_return on_suspended(std::move(request).take_message());
  if (done && wanted->mode != FileLockMode::unlocked && on_granted) co_await on_granted(inode);
  if (done) co_return request.succeed();
  // EINTR requires a pending signal. Without one, the kernel would leak an internal error code to the process.
  const int error = done.error().code();
  request.fail(error == EINTR && ended_ ? EIO : error);
}

Task<Result<>> LockRequests::lock(const Request& request, BlockNo inode, bool wait, FileLock wanted) {
  const std::uint64_t handle = request.fixed<fuse_lk_in>().fh;
  const bool record = wanted.kind == FileLockKind::record;
  // The owner is added before the call, so that a concurrent close sees it. It is added again afterwards, because a
  // concurrent unlock of the whole file removes it.
  if (record) owners_.add(inode, handle, wanted.owner);
  std::optional<Waiting> waiting;
  if (wait) waiting.emplace(*this, request.header());
  Result<> done = co_await locks_->set(inode, wanted, waiting ? &*waiting : nullptr);
  if (on_attempt && (done || done.error().code() == EAGAIN)) on_attempt(inode, wanted, request.header().pid, !done);
  if (done && record) owners_.add(inode, handle, wanted.owner);
  if (done)
    held_.set(inode, wanted);
  else if (!record && done.error().code() == EAGAIN)  // a flock conversion releases the old lock first
    held_.give_up(inode, FileLockKind::flock, wanted.owner);
  co_return done;
}

Task<Result<>> LockRequests::unlock(const Request& request, BlockNo inode, FileLock which) {
  const bool all = which.kind == FileLockKind::record && which.first == 0 && which.last == kLastByte;
  if (all) owners_.remove(inode, which.owner);
  held_.set(inode, which);
  Result<> done = co_await locks_->set(inode, which, nullptr);
  // The request was cancelled because the process is being killed. The close that follows must unlock.
  if (!done && all) owners_.add(inode, request.fixed<fuse_lk_in>().fh, which.owner);
  co_return done;
}

Task<Result<>> LockRequests::take_anew(BlockNo inode) {
  for (const FileLock& lock : held_.on(inode))
    CO_TRY_VOID(co_await locks_->set(inode, lock, nullptr));
  co_return Result<>{};
}

Task<void> LockRequests::test(Request request, BlockNo inode) {
  if (!served()) co_return request.fail(ENOSYS);
  Result<FileLock> wanted = decode_lock(request.fixed<fuse_lk_in>());
  if (!wanted) co_return request.fail(wanted.error().code());
  auto found = co_await locks_->test(inode, *wanted);
  if (!found) co_return request.fail(found.error().code());
  request.succeed_with(encode_lock(*found));
}

Task<void> LockRequests::unlock_all(BlockNo inode, FileLockKind kind, std::uint64_t owner) {
  FileLock everything;
  everything.kind = kind;
  everything.mode = FileLockMode::unlocked;
  everything.owner = owner;
  // This fails only if the locks are already void.
  [[maybe_unused]] const Result<> unlocked = co_await locks_->set(inode, everything, nullptr);
}

Task<void> LockRequests::closed(BlockNo inode, std::uint64_t owner) {
  held_.give_up(inode, FileLockKind::record, owner);
  if (owners_.remove(inode, owner)) co_await unlock_all(inode, FileLockKind::record, owner);
}

/// Returns the owners of the record locks that are released with the open file.
std::vector<std::uint64_t> LockRequests::forget_released(BlockNo inode, const fuse_release_in& how) {
  if ((how.release_flags & FUSE_RELEASE_FLOCK_UNLOCK) != 0) held_.give_up(inode, FileLockKind::flock, how.lock_owner);
  std::vector<std::uint64_t> owners = owners_.remove_handle(inode, how.fh);
  for (std::uint64_t owner : owners)
    held_.give_up(inode, FileLockKind::record, owner);
  return owners;
}

Task<void> LockRequests::released(BlockNo inode, fuse_release_in how) {
  const std::vector<std::uint64_t> owners = forget_released(inode, how);
  if ((how.release_flags & FUSE_RELEASE_FLOCK_UNLOCK) != 0)
    co_await unlock_all(inode, FileLockKind::flock, how.lock_owner);
  for (std::uint64_t owner : owners)
    co_await unlock_all(inode, FileLockKind::record, owner);
}

void LockRequests::note_letting_go(const Request& request, BlockNo inode) {
  const std::uint32_t opcode = request.header().opcode;
  if (opcode == FUSE_FLUSH) {
    const std::uint64_t owner = request.fixed<fuse_flush_in>().lock_owner;
    owners_.remove(inode, owner);
    held_.give_up(inode, FileLockKind::record, owner);
  } else if (opcode == FUSE_RELEASE) {
    forget_released(inode, request.fixed<fuse_release_in>());
  } else if (opcode == FUSE_SETLK || opcode == FUSE_SETLKW) {
    const Result<FileLock> wanted = decode_lock(request.fixed<fuse_lk_in>());
    if (wanted && wanted->mode == FileLockMode::unlocked) held_.set(inode, *wanted);
  }
}

void LockRequests::interrupt(std::uint64_t unique) {
  suspended_.erase(unique);
  auto found = waiting_.find(unique);
  if (found != waiting_.end()) found->second->interrupt();
}

void LockRequests::suspend_waits() {
  for (const auto& [unique, waiter] : waiting_) {
    if (waiter->interrupted()) continue;
    suspended_.insert(unique);
    waiter->interrupt();
  }
}

void LockRequests::end() {
  ended_ = true;
  for (const auto& [unique, waiter] : waiting_)
    waiter->interrupt();
}

}  // namespace corral
