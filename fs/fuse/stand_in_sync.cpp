#include "fs/fuse/stand_in_sync.h"

#include <limits>

#include "fs/fuse/requests/durability.h"

namespace corral {

namespace {
/// For what notifies nobody, such as the loss of the incarnation. No result depends on it.
constexpr Duration kBetweenLooks = std::chrono::milliseconds(10);

/// From this version on the kernel makes no copies, and may not start the write-back either.
constexpr std::uint32_t kMinorOfLinux616 = 44;
}  // namespace

bool StandInSync::has_incarnation() const {
  return dispatcher_.is_serving() && !context_.filesystem->volume().withdrawn;
}

bool StandInSync::is_serving() const {
  return has_incarnation() && !context_.caches.context().cut_off;
}

Task<Result<>> StandInSync::sync() {
  if (!(context_.disconnected ? has_incarnation() : is_serving())) co_return fail(EIO);
  const auto outcome = std::make_shared<Completion<Result<>>>(context_.executor);
  dispatcher_.tasks().spawn(run(outcome));
  CO_TRY_VOID(co_await outcome->wait());
  if (takes_loss_to_report()) co_return fail(EIO);
  co_return Result<>{};
}

Task<void> StandInSync::run(std::shared_ptr<Completion<Result<>>> outcome) {
  next_unblocking_ = context_.executor.now() + kBetweenLooks;
  const Result<> written = co_await await_copies();
  const Result<> committed = co_await handlers_.syncs().sync_volume();
  outcome->set(committed ? written : committed);
}

/// The caller is unknown, but the kernel keeps the error until a syncfs(2) takes it (AS_EIO in filemap_check_errors()).
/// It is not recorded as reported, so an fsync of the root still fails for each process.
bool StandInSync::takes_loss_to_report() {
  const bool is_untold = context_.losses.owes_syncfs_error(0, std::numeric_limits<std::uint64_t>::max());
  if (!is_untold || loss_reported_in_ == context_.rejoins) return false;
  // A rejoin evicts the kernel's inodes by a remount, which takes the error and discards it (fuse_reconfigure()).
  if (!context_.caches.context().has_work()) loss_reported_in_ = context_.rejoins;
  return true;
}

Task<Result<>> StandInSync::await_copies() {
  if (context_.disconnected) co_return Result<>{};
  if (context_.minor >= kMinorOfLinux616) CO_TRY_VOID(co_await write_back_open_files(context_));
  std::vector<BlockNo> files = context_.caches.open_files();
  std::erase_if(files, [this](BlockNo inode) { return !may_have_copies(inode); });
  if (files.empty()) co_return Result<>{};
  for (const BlockNo inode : files)
    CO_TRY_VOID(co_await await_inode_lock(inode));
  for (int round = 0; round < 2; ++round) {
    CO_TRY_VOID(co_await await_queued_requests());
    CO_TRY_VOID(co_await await_replies(dispatcher_.background_requests().mark()));
  }
  co_return Result<>{};
}

/// A copy keeps its handle open, so the RELEASE comes after it.
bool StandInSync::may_have_copies(BlockNo inode) const {
  return may_have_dirty_pages(context_, inode);
}

/// Such a holder delays no write-back, but it may keep the lock until a thaw, or until another node is recovered.
bool StandInSync::is_locked_for_reply(BlockNo inode) const {
  const std::shared_ptr<CachedFile> file = context_.caches.active_file(inode);
  const InodeLock::Holder* holder = file ? file->lock().holder() : nullptr;
  return holder != nullptr && holder->kind != InodeLock::Kind::truncate && !holder->shares;
}

Task<Result<>> StandInSync::await_inode_lock(BlockNo inode) {
  // A pass that an earlier sync has left behind may have had the lock too early.
  for (bool has_started = false; !is_locked_for_reply(inode);) {
    if (passing_.contains(inode)) {
      CO_TRY_VOID(co_await await_change());
      continue;
    }
    if (std::exchange(has_started, true)) break;
    passes_.spawn(pass_inode_lock(inode));
  }
  co_return Result<>{};
}

/// fuse_reverse_inval_entry() in fs/fuse/dir.c takes the lock before it finds that the inode is no directory (Linux
/// 5.10, 6.1 and 6.12). Unlike a system call on the mount, it does not need s_umount, which syncfs(2) holds.
Task<void> StandInSync::pass_inode_lock(BlockNo inode) {
  passing_.insert(inode);
  co_await context_.control.pass_directory_lock(context_.numbers.to_node(inode));
  passing_.erase(inode);
  dispatcher_.background_requests().changed.notify_all();
}

/// The kernel fills a free slot at once, so a free slot proves that nothing is queued. A delayed reply keeps its slot.
bool StandInSync::receive_and_find_free_slot() {
  return !dispatcher_.has_delayed_replies() && context_.caches.context().receive_requests();
}

/// Returns when the server has read all requests that the kernel has queued by now. Busy applications may never leave
/// a slot free. But the queue is FIFO, so it has advanced by all slots whenever their requests have been replaced.
Task<Result<>> StandInSync::await_queued_requests() {
  if (receive_and_find_free_slot()) co_return Result<>{};
  const BackgroundRequests& requests = dispatcher_.background_requests();
  std::size_t queued = std::numeric_limits<std::size_t>::max();
  if (count_queued) queued = (co_await count_queued()).value_or(queued);
  for (std::optional<std::uint64_t> mark; is_serving();) {
    const bool is_exact = !dispatcher_.has_delayed_replies();
    const bool are_replaced = is_exact && mark && !requests.any_before(*mark);
    if (receive_and_find_free_slot()) co_return Result<>{};
    if (are_replaced) queued -= std::min<std::size_t>(queued, context_.settings.background_requests);
    if (are_replaced && queued == 0) co_return Result<>{};
    if (is_exact && (are_replaced || !mark)) mark = requests.mark();
    CO_TRY_VOID(co_await await_change());
  }
  co_return fail(EIO);
}

Task<Result<>> StandInSync::await_replies(std::uint64_t mark) {
  while (dispatcher_.background_requests().any_write_back_before(mark) || dispatcher_.has_delayed_replies())
    CO_TRY_VOID(co_await await_change());
  co_return Result<>{};
}

/// The awaited request may need a call on the server's own mount, which the waiting sync blocks.
Task<Result<>> StandInSync::await_change() {
  if (context_.executor.now() >= next_unblocking_) {
    CO_TRY_VOID(co_await unblock_own_calls(context_));
    next_unblocking_ = context_.executor.now() + kBetweenLooks;
  } else {
    static_cast<void>(co_await dispatcher_.background_requests().changed.wait_until(next_unblocking_));
  }
  if (!is_serving()) co_return fail(EIO);
  co_return Result<>{};
}

}  // namespace corral
