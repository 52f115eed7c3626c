// A mount as one of several nodes: glocks that come down, journals and totals of dead nodes.
#include <utility>

#include "fs/filesystem.h"
#include "fs/filesystem_keeper.h"
#include "fs/space/quota_table.h"
#include "fs/space/shared_totals.h"
#include "fs/space/statfs_counters.h"
#include "fs/system_inode.h"

namespace corral {

namespace {
/// What this node has counted is added to the volume's totals at this interval, even if no node asks (GFS2's
/// statfs_quantum, quota_quantum).
constexpr Duration kTotalsInterval = std::chrono::seconds(30);
}  // namespace

Task<Result<>> Filesystem::join_cluster() {
  keeper_ = std::make_unique<FilesystemKeeper>(*this);
  glocks_.set_keeper(keeper_.get(), &cache_);
  cache_.set_shared(glocks_.clustered());
  if (!glocks_.clustered() || options_.spectator) co_return Result<>{};
  // Held for as long as the journal is this node's: the next node to get the glock replays the journal first.
  GlockRef glock = glocks_.get(GlockType::journal, environment_.journal.value);
  CO_TRY(journal_glock_, co_await glock->acquire(GlockMode::exclusive));
  co_return Result<>{};
}

void Filesystem::journal_recovered(const ReplayReport& report) {
  if (Result<> forgotten = forget_replayed(report); !forgotten) return volume_.withdraw(forgotten.error());
  if (volume_.writable()) reclaim_orphans();
}

/// What the dead node had changed, it had locked: nothing of it can be cached here but leftovers.
Result<> Filesystem::forget_replayed(const ReplayReport& report) {
  for (const LoggedBlock& block : report.plan.blocks) {
    if (block.fate != LoggedBlock::Fate::write || cache_.forget_clean(block.place)) continue;
    return fail_corrupt(
        "block {} was changed by a node that had died and by this one at the same time; unmount and "
        "run fsck",
        block.place.value);
  }
  return {};
}

Task<void> Filesystem::keep_totals() {
  while (!co_await unmounting_.wait_until(environment_.executor.now() + kTotalsInterval)) {
    if (!volume_.writable()) co_return;
    const auto changing = volume_.try_change();
    if (!changing) continue;
    // A failure is the journal's, which has reported it, or lack of space, which passes.
    static_cast<void>(co_await allocator_->quota().sync());
    static_cast<void>(co_await allocator_->statfs().sync());
    if (std::exchange(totals_left_, false)) co_await take_over_totals();
    co_await reclaimer_->look_again();
  }
}

Task<void> Filesystem::take_over_totals() {
  Result<> done = co_await take_over_totals_of_others();
  // The totals are only a figure for df. What is wrong with the journal or the device, these have reported.
  if (!done && !volume_.withdrawn && !is_left_to_others(done.error()))
    volume_.log.warning("cannot add up what other nodes have counted: {}", done.error().describe());
}

/// A node holds its statfs_change file for as long as it is mounted, and when it is dead the file's glock is withheld
/// until its journal was replayed. So a file whose glock can be had at once is in use by no node, and what stands in it
/// was left by a node that died.
Task<Result<>> Filesystem::take_over_totals_of_others() {
  CO_TRY(InodeRef master, inodes_->get(BlockNo(superblock_.master_dir.addr), superblock_.master_dir.formal_ino));
  CO_TRY(InodeRef per_node, co_await system_inode(master, "per_node"));
  CO_TRY(LockedInode directory, co_await inodes_->lock(per_node, GlockMode::shared));
  for (JournalId id(0);; id = JournalId(id.value + 1)) {
    if (id == environment_.journal) continue;
    auto entry = co_await directories_->lookup(directory, fmt::format("statfs_change{}", id.value));
    if (!entry && entry.error().code() == ENOENT) co_return Result<>{};
    CO_TRY_VOID(entry);
    CO_TRY(InodeRef file, inodes_->get(entry->address, entry->formal_number));
    CO_TRY(std::optional<GlockHolder> holder, co_await file->glock().attempt(GlockMode::exclusive));
    if (!holder) continue;
    CO_TRY(LockedInode left, co_await inodes_->read(file, *std::move(holder)));
    CO_TRY_VOID(co_await allocator_->statfs().take_over(left, id));
  }
}

void Filesystem::view_changed() {
  if (reclaimer_->view_changed()) background_->spawn(reclaimer_->look_again());
}

Task<bool> Filesystem::root_is_to_be_had() {
  if (co_await is_to_be_had(environment_.executor, root_->glock())) co_return true;
  if (!std::exchange(root_shown_as_it_was_, true)) background_->spawn(correct_root());
  co_return false;
}

/// When the root is to be had again the kernel is to forget what it was told, as if another node wanted the glock.
Task<void> Filesystem::correct_root() {
  {
    [[maybe_unused]] const auto holder = co_await root_->glock().acquire(GlockMode::shared);
  }
  root_shown_as_it_was_ = false;
  glocks_.blocked(root_->glock().name(), GlockMode::exclusive);
}

}  // namespace corral
