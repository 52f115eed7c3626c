#include "services/service_lock.h"

#include <algorithm>

#include <unistd.h>

namespace corral {

namespace {
/// Any owner ID that the kernel never uses. One is enough, because each lock has its own file.
constexpr std::uint64_t kFlockOwner = 0x636f7272616c;

FileLock flock_in(FileLockMode mode) {
  return {
      .kind = FileLockKind::flock, .mode = mode, .owner = kFlockOwner, .process = static_cast<std::uint32_t>(getpid())};
}

class FlockWait final : public LockWaiter {
 public:
  bool of_process() const override { return false; }
};

Task<void> ask_for(dlm::Lock& lock, bool wait, Completion<Result<>>& outcome) {
  outcome.set(co_await lock.acquire(dlm::Mode::exclusive, {.no_queue = !wait}));
}
}  // namespace

bool is_older(const ClusterNode& node, Member member) {
  const cluster::Membership* membership = node.membership();
  if (membership == nullptr || member == node.self() || !membership->core().monitor().holds(member)) return false;
  return membership->core().node().version_with(member.node) < kFirstServiceProtocol;
}

bool has_older_member(const ClusterNode& node) {
  const cluster::Membership* membership = node.membership();
  if (membership == nullptr) return false;
  const auto older = [&](Member member) { return is_older(node, member); };
  return std::ranges::any_of(membership->core().view().members, older) ||
         std::ranges::any_of(node.unrecovered(), older);
}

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

Task<Result<>> take_flock(ClusterNode& node, BlockNo file, bool wait) {
  FlockWait waiter;
  co_return co_await node.file_locks().set(file, flock_in(FileLockMode::write), wait ? &waiter : nullptr);
}

Task<void> release_flock(ClusterNode& node, BlockNo file) {
  // An error means that the node has lost its membership, and its locks with it.
  static_cast<void>(co_await node.file_locks().set(file, flock_in(FileLockMode::unlocked), nullptr));
}

ServiceLock::ServiceLock(Filesystem& filesystem, ClusterNode& node, std::string service)
    : filesystem_(filesystem), node_(node), service_(std::move(service)), flocks_(filesystem.volume().executor) {}

/// Returns the present lock file's inode, or 0.
Task<Result<BlockNo>> ServiceLock::note_file() {
  auto found = co_await find_service_file(filesystem_, service_ + kLockEnding);
  if (!found) {
    // Damage to the users' files must not prevent a failover, unless an older node may be using them.
    const int code = found.error().code();
    if (code == EINTR || (code != ENOENT && has_older_member(node_))) co_return std::unexpected(found.error());
    co_return BlockNo(0);
  }
  const BlockNo inode = found->inode();
  if (!files_.contains(inode)) files_.emplace(inode, std::make_shared<File>(*std::move(found)));
  co_return inode;
}

Task<Result<>> ServiceLock::take(File& file, bool wait) {
  if (file.locked) co_return Result<>{};
  const Result<> taken = co_await take_flock(node_, file.found.inode(), wait);
  file.locked = taken.has_value();
  // Without older members, the holder is some process that runs no service.
  if (!taken && taken.error().code() == EAGAIN) co_return Result<>{};
  co_return taken;
}

Task<Result<>> ServiceLock::acquire() {
  CO_TRY(lock_, co_await take_named_lock(filesystem_.volume().executor, node_, service_, true));
  CO_TRY(BlockNo present, co_await note_file());
  // The file may be replaced during the wait for its flock.
  for (std::optional<BlockNo> before; before != present;) {
    before = present;
    const auto files = files_;
    for (const auto& [inode, file] : files) {
      CO_TRY_VOID(co_await take(*file, false));
      if (has_older_member(node_)) CO_TRY_VOID(co_await take(*file, true));
    }
    CO_TRY(present, co_await note_file());
  }
  held_ = true;
  older_holder_.reset();
  co_return Result<>{};
}

std::vector<BlockNo> ServiceLock::flocks() const {
  std::vector<BlockNo> inodes = inherited_flocks_;
  for (const auto& [inode, file] : files_)
    if (file->locked) inodes.push_back(inode);
  return inodes;
}

void ServiceLock::inherit(std::vector<BlockNo> flocks) {
  lock_ = std::make_unique<dlm::Lock>(node_.lock_manager(), dlm::ResourceName(kServiceLocks, service_), nullptr);
  held_ = lock_->adopt();
  CHECK_INVARIANT(held_);
  inherited_flocks_ = std::move(flocks);
}

/// A file that was not found again has been deleted, and its number may be reused.
Task<void> ServiceLock::release_inherited_flocks() {
  for (const BlockNo inode : std::exchange(inherited_flocks_, {}))
    if (const auto file = files_.find(inode); file == files_.end() || !file->second->locked)
      co_await release_flock(node_, inode);
}

Task<void> ServiceLock::release() {
  held_ = false;
  co_await release_inherited_flocks();
  const Mutex::Guard alone = co_await flocks_.lock();
  const auto files = files_;
  for (const auto& [inode, file] : files)
    if (std::exchange(file->locked, false)) co_await release_flock(node_, inode);
  if (!has_older_member(node_)) files_.clear();
  lock_.reset();
}

Task<Result<>> ServiceLock::look() {
  CO_TRY(const BlockNo present, co_await note_file());
  std::optional<Member> older;
  const auto files = files_;
  for (const auto& [inode, file] : files) {
    if (held_ && !file->locked) {
      const Mutex::Guard alone = co_await flocks_.lock();
      if (held_) CO_TRY_VOID(co_await take(*file, false));
    }
    if (file->locked) continue;
    std::optional<Member> holder;
    if (has_older_member(node_)) {
      CO_TRY(holder, co_await node_.file_locks().flock_holder(inode));
    }
    if (holder && !file->locked && is_older(node_, *holder)) older = holder;
    // acquire() may be about to lock it.
    if (!holder && inode != present && !lock_) files_.erase(inode);
  }
  older_holder_ = older;
  co_await release_inherited_flocks();
  co_return Result<>{};
}

}  // namespace corral
