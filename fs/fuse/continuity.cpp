#include "fs/fuse/continuity.h"

#include "fs/fuse/state/saved_front.h"

namespace corral {

void Continuity::use_records(std::optional<SharedTable> ledger, SharedTable losses) {
  if (ledger) context_.ledger.use(*std::move(ledger));
  context_.loss_record.use(std::move(losses));
  context_.losses.restore();
  context_.lost_handles.restore();
  context_.references.restore_aliases();
}

void Continuity::set_endangered(bool endangered) {
  if (dispatcher_.is_serving() && !context_.disconnected && !std::exchange(endangered_, endangered) && endangered)
    dispatcher_.tasks().spawn(sync_while_endangered());
}

Task<void> Continuity::sync_while_endangered() {
  while (endangered_ && !context_.disconnected) {
    // Without a lease the writes would only wait.
    const bool may_write = context_.filesystem->glocks().lock_space().certain();
    if (may_write && context_.losses.any_unsynced() && !co_await context_.operations().sync()) co_return;
    co_await context_.executor.sleep_for(std::chrono::milliseconds(10));
  }
}

void Continuity::drop_kernel_caches() {
  if (dispatcher_.is_serving() && !std::exchange(dropping_caches_, true)) dispatcher_.tasks().spawn(drop_caches_once());
}

Task<void> Continuity::drop_caches_once() {
  co_await context_.caches.drop_all();
  dropping_caches_ = false;
}

Task<void> Continuity::withdraw(Cause cause) {
  if (cause == Cause::crash) {
    CHECK_INVARIANT(context_.filesystem == nullptr);
    dispatcher_.waiting_requests().begin_restart();
  }
  if (context_.filesystem != nullptr)
    co_await end_own_incarnation();
  else
    co_await end_inherited_incarnation();
  co_await context_.caches.detach();
  context_.losses.lose();
  if (context_.filesystem != nullptr) context_.references.take_over(*context_.filesystem);
  context_.filesystem = nullptr;
}

Task<void> Continuity::end_own_incarnation() {
  dispatcher_.stop_serving();
  endangered_ = false;
  context_.filesystem->stop_watching();
  context_.survivors.lose(context_.settings.files_survive);
  // A pause ends with the loss, because the kernel cannot drop its pages without replies.
  connection_.set_paused(false);
  dispatcher_.settle_held(EIO);
  context_.caches.cut_off();
  // What writes a page that is dropped must be answered meanwhile.
  co_await context_.caches.drop_all();
  co_await dispatcher_.tasks().join();
  // A request that was still running may have got a lock.
  context_.survivors.lose(context_.settings.files_survive);
  for (const BlockNo inode : context_.caches.open_files()) {
    const HandleCounts handles = context_.caches.file(inode)->handles();
    context_.survivors.expect_handles(inode, handles.all);
    context_.lost_handles.lose(inode, handles.all, handles.writing != 0);
    fail_readers_if_rolled_back(inode);
  }
}

/// No request has run in this process, so the handles are as the last process left them.
Task<void> Continuity::end_inherited_incarnation() {
  for (const BlockNo inode : context_.caches.open_files()) {
    const std::uint32_t handles = context_.caches.file(inode)->handles().all;
    context_.survivors.expect_handles(inode, handles);
    context_.lost_handles.lose(inode, handles, !context_.survivors.is_only_read(inode));
    fail_readers_if_rolled_back(inode);
  }
  context_.survivors.lose(context_.settings.files_survive);
  context_.caches.cut_off();
  // Queued READs have locked their pages, which the invalidation must leave out.
  while (!context_.caches.context().receive_requests())
    co_await context_.executor.yield();
  co_await context_.caches.drop_all();
}

/// A reader may have seen the lost bytes, and its offset may lie beyond what replaces them.
void Continuity::fail_readers_if_rolled_back(BlockNo inode) {
  if (!context_.survivors.has_stamp(inode) && context_.losses.is_rolled_back(context_.identity_of(inode)))
    context_.survivors.give_up(inode);
}

std::vector<BlockNo> Continuity::files_with_dead_writers() const {
  std::vector<BlockNo> files = context_.lost_handles.written();
  std::erase_if(files, [this](BlockNo inode) { return context_.survivors.may_survive(inode); });
  return files;
}

std::vector<BlockNo> Continuity::without_survivors(std::vector<BlockNo> files) const {
  std::erase_if(files, [this](BlockNo inode) {
    return context_.survivors.would_survive(inode, context_.settings.files_survive);
  });
  return files;
}

std::vector<BlockNo> Continuity::files_with_endangered_locks() const {
  return without_survivors(context_.locks.held().files());
}

std::vector<BlockNo> Continuity::files_with_endangered_writers() const {
  std::vector<BlockNo> files = context_.caches.open_files();
  std::erase_if(files, [this](BlockNo inode) { return context_.caches.file(inode)->handles().writing == 0; });
  return without_survivors(std::move(files));
}

Task<Result<>> Continuity::attach(Filesystem& filesystem, std::vector<std::string> mounted) {
  CHECK_INVARIANT(context_.filesystem == nullptr && filesystem.root() == context_.volume.root);
  if (!context_.lost_handles.any_undecided()) mounted.clear();
  const std::set<BlockNo> mounted_inodes = co_await inodes_at(filesystem, std::move(mounted));
  if (filesystem.volume().withdrawn) co_return fail(EIO, "{}", filesystem.volume().withdraw_reason);
  CO_TRY(const std::vector<InodeRef> survivors,
         co_await context_.survivors.take_back(filesystem, context_.losses.punches()));
  if (context_.disconnected) co_return fail(ECANCELED, "the mount was ended");
  // The kernel may have sent further write-back since the withdraw.
  context_.losses.lose();
  context_.losses.lose_punches();
  const std::set<BlockNo> obsolete = context_.lost_handles.decide(
      [this](BlockNo inode) { return context_.survivors.may_survive(inode); },
      [&](BlockNo inode) { return mounted_inodes.contains(inode) || mounted_inodes.contains(context_.volume.root); });
  for (const BlockNo inode : obsolete)
    context_.references.make_obsolete(inode);
  // A request that was still running at the loss may have granted one.
  context_.caches.leases().revoke_all();
  std::vector<std::uint64_t> cached = context_.references.nodes();
  context_.use(filesystem);
  context_.caches.attach(filesystem);
  // Each stale inode that the kernel keeps may force an alias on a new one, whose NFS handles then work on no other
  // node.
  context_.caches.context().spawn(context_.control.prune_all(std::move(cached)));
  ++context_.rejoins;
  context_.handles.begin_incarnation();
  for (const BlockNo inode : context_.survivors.resume(filesystem)) {
    for (const auto& [handle, flags] : context_.survivors.handles(inode))
      context_.caches.add_handle(inode)->count_handle(flags, FileHandles::is_direct(handle), 1);
    context_.caches.file(inode)->resume_parallel_writes();
    context_.caches.file(inode)->size().resume();
  }
  context_.ledger.drop_lost_handles(
      [this](BlockNo inode, std::uint64_t handle) { return context_.survivors.is_open(inode, handle); });
  dispatcher_.begin_serving();
  co_return Result<>{};
}

SavedFront Continuity::save() {
  SavedFront saved;
  connection_.save(saved);
  saved.incarnations = context_.rejoins;
  context_.handles.save(saved);
  context_.references.save(*context_.filesystem, saved);
  context_.caches.save(saved);
  context_.locks.save(saved);
  context_.survivors.save(saved);
  handlers_.save(saved);
  return saved;
}

void Continuity::restore(const SavedFront& saved) {
  CHECK_INVARIANT(context_.filesystem == nullptr);
  context_.rejoins = saved.incarnations;
  context_.handles.restore(saved);
  context_.references.restore(saved);
  context_.caches.restore(saved);
  context_.locks.restore(saved);
  context_.survivors.restore(saved);
  handlers_.restore(saved);
  connection_.restore(saved);
}

void Continuity::inherit(Filesystem& filesystem, const SavedFront& saved) {
  // The predecessor has committed everything. A punch that stayed on the list could erase a later write.
  CHECK_INVARIANT(context_.losses.punches().empty());
  context_.use(filesystem);
  for (const SavedFront::OpenFile& file : saved.open_files) {
    const InodeRef inode = filesystem.inodes().find(file.inode);
    if (inode == nullptr) continue;
    inode->opens += file.handles.all;
    inode->writers += file.handles.writing;
    inode->stamp = file.stamp;
    filesystem.data().note_stamp(*inode);
  }
  for (const BlockNo address : saved.unlinked)
    if (const InodeRef inode = filesystem.inodes().find(address))
      (context_.caches.shared() ? inode->free_wanted : inode->unlinked) = true;
  context_.caches.attach(filesystem);
  if (!context_.caches.shared()) return;
  for (const BlockNo address : saved.unlinked)
    context_.caches.prune(address);
}

Result<> Continuity::resume() {
  dispatcher_.begin_serving();
  return connection_.start();
}

}  // namespace corral
