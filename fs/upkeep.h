/// Background work that other nodes' failures cause. It frees dead nodes' unlinked inodes, merges statfs deltas, and
/// serves the root's attributes while a dead node holds its glock.
#pragma once

#include "base/result.h"
#include "base/sync.h"
#include "base/task.h"
#include "journal/replay.h"

namespace corral {

class Filesystem;

class Upkeep {
 public:
  Upkeep(Filesystem& filesystem, JournalId own_journal);

  /// Call this on a read-write mount, with the freeze glock. `work_left` means that nodes died before this mount.
  Task<void> begin(bool work_left);
  /// Returns when all background work has stopped.
  Task<void> end();

  /// Call this after a dead node's journal is replayed, while its locks are still blocked. Invalidates cached copies of
  /// the replayed blocks, and then frees the node's unlinked inodes in the background.
  void journal_recovered(const ReplayReport& report);
  /// In the background, frees the unlinked inodes that no node has open, and merges dead nodes' statfs deltas.
  void reclaim_orphans();
  /// Recent messages may have been lost in the view change (Reclaimer::view_changed()).
  void view_changed();

  /// Notes that dead nodes may have left deltas in their statfs_change files.
  bool totals_left() const { return totals_left_; }
  /// Merges those deltas into the statfs file.
  Task<void> take_over_totals();

  /// Returns false if the root's glock is still unavailable after some seconds, because a dead node held it and is not
  /// recovered yet.
  Task<bool> root_is_to_be_had();

 private:
  Result<> forget_replayed(const ReplayReport& report);
  Task<void> keep_totals();
  Task<Result<>> take_over_totals_of_others();
  Task<void> correct_root();

  Filesystem& fs_;
  const JournalId own_journal_;
  bool totals_left_ = false;
  bool root_shown_as_it_was_ = false;  ///< while a dead node holds its glock
  Event ending_;
  Scope background_;
};

}  // namespace corral
