#include "node/journal_recovery.h"

#include <utility>

#include "node/dlm_lock_space.h"
#include "offline/totals.h"
#include "offline/volume_reader.h"

namespace corral {

JournalRecovery::JournalRecovery(NodeLife& life, NodeEvents& events, Device& volume, cluster::Fencer& fencer)
    : life_(life),
      events_(events),
      volume_(volume),
      fencer_(fencer),
      all_replayed_(life.executor),
      filesystem_stays_(life.executor) {}

void JournalRecovery::set_filesystem(Filesystem& filesystem) {
  filesystem_ = &filesystem;
  if (std::exchange(orphans_left_, false)) filesystem_->upkeep().reclaim_orphans();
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
  how.own = JournalId(life_.self.node.value);
  how.before_reading = [this](JournalId of) { return wait_until_unwritten(of); };
  CO_TRY_VOID(co_await replay_offline(life_.executor, reader, how, life_.log));
  all_replayed_.set();
  if (life_.membership) life_.membership->journals_replayed();
  life_.changed.notify_all();
  co_return Result<>{};
}

/// For the first member: returns when no earlier incarnation can still write to the journal.
Task<Result<>> JournalRecovery::wait_until_unwritten(JournalId journal) {
  std::set<Member> writers = life_.unrecovered;
  if (const auto& displaced = life_.membership->core().node().displaced) writers.insert(*displaced);
  std::erase_if(writers, [journal](const Member& member) { return member.node.value != journal.value; });
  for (const Member& writer : writers) {
    // It may have been a member briefly, or be joining at the same time as this node. Its next heartbeats, or their
    // absence, will tell.
    while (!life_.ended && life_.unrecovered.contains(writer) && life_.membership->core().node().lives.may_join(writer))
      co_await life_.changed.wait();
    if (life_.ended) co_return std::unexpected(*life_.ended);
    const bool joins = !life_.unrecovered.contains(writer) && writer != life_.membership->core().node().displaced;
    if (!joins) CO_TRY_VOID(co_await wait_until_fenced(writer));
  }
  co_return Result<>{};
}

/// Asked right before a journal is read: the target may have restarted since the fencing and have forgotten it. EBADE:
/// this node is fenced itself.
Task<Result<>> JournalRecovery::wait_until_fenced(Member dead) {
  Result<> fenced = co_await fencer_.verify(dead);
  while (!fenced && fenced.error().code() != EBADE) {
    if (life_.ended) co_return std::unexpected(*life_.ended);
    if (life_.unmounting && life_.waits_in_vain()) co_return fenced;
    life_.log.warning("{} can write again, its journal is not replayed yet: {}", life_.describe(dead),
                      fenced.error().describe());
    co_await life_.executor.sleep_for(life_.membership->core().timing().heartbeat_interval);
    if (life_.ended) co_return std::unexpected(*life_.ended);
    fenced = co_await fencer_.fence(dead, {});
  }
  co_return fenced;
}

Task<Result<>> JournalRecovery::recover(Member dead) {
  co_await all_replayed_.wait();
  if (Result<> running = co_await life_.lock_manager->wait_until_running(); !running) co_return Result<>{};
  events_.replay_begins(dead);
  while (true) {
    auto report = co_await replay_for_filesystem(dead);
    if (report) {
      events_.replayed(dead, *report);
      break;
    }
    if (life_.ended || report.error().code() == EBADE) co_return std::unexpected(report.error());
    if (life_.unmounting && life_.waits_in_vain()) {
      life_.log.error(
          "cannot replay the journal of {}: {}; this node is unmounting, so another node or the next mount must do it",
          life_.describe(dead), report.error().describe());
      life_.membership->give_recovery_up(dead);
      co_return Result<>{};
    }
    life_.log.error("cannot replay the journal of {}: {}; its locks stay blocked, trying again", life_.describe(dead),
                    report.error().describe());
    co_await life_.executor.sleep_for(life_.membership->core().timing().failure_timeout);
  }
  life_.log.info("recovered {}", life_.describe(dead));
  if (life_.membership) life_.membership->recovered(dead);
  // Membership sends no further event for an incarnation that was in no view.
  if (!life_.unrecovered.contains(dead)) events_.forget(dead);
  co_return Result<>{};
}

/// The filesystem frees the dead node's unlinked inodes. If none is mounted, the journal is flagged so that the next
/// mount scans for them.
Task<Result<ReplayReport>> JournalRecovery::replay_for_filesystem(Member dead) {
  const std::optional<Gate::Pass> pass = filesystem_stays_.enter();
  const bool mounted = pass && filesystem_ != nullptr;
  CO_TRY(ReplayReport report, co_await replay(dead, !mounted));
  if (pass && filesystem_ != nullptr)
    filesystem_->upkeep().journal_recovered(report);
  else
    orphans_left_ = true;
  co_return report;
}

Task<Result<ReplayReport>> JournalRecovery::replay(Member dead, bool leave_work) {
  const JournalId journal(dead.node.value);
  CO_TRY(VolumeReader reader, co_await VolumeReader::open(volume_));
  dlm::LockFlags past_the_dead;
  past_the_dead.during_recovery = true;
  dlm::Lock journal_lock(*life_.lock_manager, glock_resource({GlockType::journal, journal.value}), nullptr);
  CO_TRY_VOID(co_await journal_lock.acquire(dlm::Mode::exclusive, past_the_dead));
  OfflineReplayOptions how;
  how.only = journal;
  how.leave_work = leave_work;
  how.before_reading = [this, dead](JournalId) { return wait_until_fenced(dead); };
  auto replays = co_await replay_offline(life_.executor, reader, how, life_.log);
  CO_TRY_VOID(co_await journal_lock.release());
  if (!replays) co_return std::unexpected(replays.error());
  if (replays->empty()) co_return fail_corrupt("the volume has no journal{}", journal.value);
  co_return std::move(replays->front().report);
}

Task<void> JournalRecovery::settle_volume() {
  auto volume = co_await VolumeReader::open(volume_);
  const Result<> settled =
      volume ? co_await settle_totals(life_.executor, *volume, life_.log) : Result<>(std::unexpected(volume.error()));
  if (!settled)
    life_.log.warning("cannot merge the statfs changes of dead nodes, which the next mount will do: {}",
                      settled.error().describe());
  if (life_.membership) life_.membership->volume_settled();
}

}  // namespace corral
