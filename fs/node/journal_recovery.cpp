#include "fs/node/journal_recovery.h"

#include <utility>

#include "fs/node/dlm_lock_space.h"
#include "journal/offline/totals.h"
#include "journal/offline/volume_reader.h"

namespace corral {

JournalRecovery::JournalRecovery(NodeIncarnation& incarnation, NodeEvents& events, Device& volume,
                                 cluster::Fencer& fencer)
    : incarnation_(incarnation),
      events_(events),
      volume_(volume),
      fencer_(fencer),
      all_replayed_(incarnation.executor),
      filesystem_stays_(incarnation.executor) {}

void JournalRecovery::set_filesystem(Filesystem& filesystem) {
  filesystem_ = &filesystem;
  if (std::exchange(orphans_left_, false)) filesystem_->recovery_work().reclaim_orphans();
}

Task<void> JournalRecovery::take_filesystem_away() {
  co_await filesystem_stays_.close();
  filesystem_ = nullptr;
}

/// No other node is a member or holds a lock. This node's journal now records that inodes may need freeing and statfs
/// deltas merging, until a mount has done both.
Task<Result<>> JournalRecovery::replay_all() {
  CO_TRY(const VolumeReader reader, co_await VolumeReader::open(volume_));
  OfflineReplayOptions how;
  how.own = JournalId(incarnation_.self.node.value);
  how.before_reading = [this](JournalId of) { return wait_until_unwritten(of); };
  CO_TRY_VOID(co_await replay_offline(incarnation_.executor, reader, how, incarnation_.log));
  all_replayed_.set();
  if (incarnation_.membership) incarnation_.membership->journals_replayed();
  incarnation_.changed.notify_all();
  co_return Result<>{};
}

/// For the first member: returns when no earlier incarnation can still write to the journal.
Task<Result<>> JournalRecovery::wait_until_unwritten(JournalId journal) {
  std::set<Member> writers = incarnation_.unrecovered;
  if (const auto& displaced = incarnation_.membership->core().node().displaced) writers.insert(*displaced);
  std::erase_if(writers, [journal](const Member& member) { return member.node.value != journal.value; });
  for (const Member& writer : writers) {
    // The writer may have been a member briefly, or may be joining at the same time as this node. Wait until its next
    // heartbeats, or their absence, show which.
    while (!incarnation_.ended && incarnation_.unrecovered.contains(writer) &&
           incarnation_.membership->core().node().incarnations.may_join(writer))
      co_await incarnation_.changed.wait();
    if (incarnation_.ended) co_return std::unexpected(*incarnation_.ended);
    const bool joins =
        !incarnation_.unrecovered.contains(writer) && writer != incarnation_.membership->core().node().displaced;
    if (!joins) CO_TRY_VOID(co_await wait_until_fenced(writer));
  }
  co_return Result<>{};
}

/// Verifies the fence just before a journal is read, because the target may have restarted and lost its reservation
/// since. Fails with EBADE if this node has itself been fenced.
Task<Result<>> JournalRecovery::wait_until_fenced(Member dead) {
  Result<> fenced = co_await fencer_.verify(dead);
  while (!fenced && fenced.error().code() != EBADE) {
    if (incarnation_.ended) co_return std::unexpected(*incarnation_.ended);
    if (incarnation_.unmounting && incarnation_.is_waiting_too_long()) co_return fenced;
    incarnation_.log.warning("{} can write again, its journal is not replayed yet: {}", incarnation_.describe(dead),
                             fenced.error().describe());
    co_await incarnation_.executor.sleep_for(incarnation_.membership->core().timing().heartbeat_interval);
    if (incarnation_.ended) co_return std::unexpected(*incarnation_.ended);
    fenced = co_await fencer_.fence(dead, {});
  }
  co_return fenced;
}

Task<Result<>> JournalRecovery::recover(Member dead) {
  co_await all_replayed_.wait();
  // Until then the lock manager runs in the old view, which says nothing about the other nodes' hooks.
  while (incarnation_.recovery_hooks != 0 && !incarnation_.ended)
    co_await incarnation_.changed.wait();
  if (Result<> running = co_await incarnation_.lock_manager->wait_until_running(); !running) co_return Result<>{};
  events_.replay_begins(dead);
  while (true) {
    auto report = co_await replay_for_filesystem(dead);
    if (report) {
      failures_.erase(dead);
      events_.replayed(dead, *report);
      break;
    }
    if (incarnation_.ended || report.error().code() == EBADE) co_return std::unexpected(report.error());
    if (incarnation_.unmounting && incarnation_.is_waiting_too_long()) {
      incarnation_.log.error(
          "cannot replay the journal of {}: {}; this node is unmounting, so another node or the next mount must do it",
          incarnation_.describe(dead), report.error().describe());
      incarnation_.membership->give_recovery_up(dead);
      co_return Result<>{};
    }
    failures_.insert_or_assign(dead, report.error());
    incarnation_.log.error("cannot replay the journal of {}: {}; its locks stay blocked, trying again",
                           incarnation_.describe(dead), report.error().describe());
    co_await incarnation_.executor.sleep_for(incarnation_.membership->core().timing().failure_timeout);
  }
  incarnation_.log.info("recovered {}", incarnation_.describe(dead));
  if (incarnation_.membership) incarnation_.membership->recovered(dead);
  // Membership sends no further event for an incarnation that was in no view.
  if (!incarnation_.unrecovered.contains(dead)) events_.forget(dead);
  co_return Result<>{};
}

/// The filesystem frees the dead node's unlinked inodes. If none is mounted, the journal is flagged so that the next
/// mount scans for them.
Task<Result<ReplayReport>> JournalRecovery::replay_for_filesystem(Member dead) {
  const std::optional<Gate::Pass> pass = filesystem_stays_.enter();
  const bool mounted = pass && filesystem_ != nullptr;
  CO_TRY(ReplayReport report, co_await replay(dead, !mounted));
  if (pass && filesystem_ != nullptr)
    filesystem_->recovery_work().journal_recovered(report);
  else
    orphans_left_ = true;
  co_return report;
}

Task<Result<ReplayReport>> JournalRecovery::replay(Member dead, bool leave_work) {
  const JournalId journal(dead.node.value);
  CO_TRY(VolumeReader reader, co_await VolumeReader::open(volume_));
  dlm::LockFlags past_the_dead;
  past_the_dead.during_recovery = true;
  dlm::Lock journal_lock(*incarnation_.lock_manager, glock_resource({GlockType::journal, journal.value}), nullptr);
  CO_TRY_VOID(co_await journal_lock.acquire(dlm::Mode::exclusive, past_the_dead));
  OfflineReplayOptions how;
  how.only = journal;
  how.in_use = true;
  how.leave_work = leave_work;
  how.before_reading = [this, dead](JournalId) { return wait_until_fenced(dead); };
  auto replays = co_await replay_offline(incarnation_.executor, reader, how, incarnation_.log);
  CO_TRY_VOID(co_await journal_lock.release());
  if (!replays) co_return std::unexpected(replays.error());
  if (replays->empty()) co_return fail_corrupt("the volume has no journal{}", journal.value);
  co_return std::move(replays->front().report);
}

Task<void> JournalRecovery::settle_volume() {
  auto volume = co_await VolumeReader::open(volume_);
  const Result<> settled = volume ? co_await settle_totals(incarnation_.executor, *volume, incarnation_.log)
                                  : Result<>(std::unexpected(volume.error()));
  if (!settled)
    incarnation_.log.warning("cannot merge the statfs changes of dead nodes, which the next mount will do: {}",
                             settled.error().describe());
}

}  // namespace corral
