/// What a mount does beside requests because other nodes come and go. It clears away what dead nodes had open, moves
/// what they and this node have counted to the volume's totals, and shows the root while a dead node has its glock.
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

  /// On a mount that writes, with the right to change the volume. `work_left`: by nodes that died before the mount.
  Task<void> begin(bool work_left);
  /// Returns when nothing goes on in the background any more.
  Task<void> end();

  /// The journal of a dead node was replayed on the disk, and the lock space still withholds that node's locks from all
  /// others. Forgets cached copies of what was replayed, then frees in the background what the dead node had open.
  void journal_recovered(const ReplayReport& report);
  /// Frees in the background the unlinked inodes that no node has open, and moves along what dead nodes had counted.
  void reclaim_orphans();
  /// There is a new view, and messages sent shortly before may be lost (Reclaimer::view_changed()).
  void view_changed();

  /// Dead nodes may have left counts in their statfs_change files.
  bool totals_left() const { return totals_left_; }
  /// Moves those to the volume's totals, if there are any.
  Task<void> take_over_totals();

  /// False if the root directory is still another node's after some seconds: one that died, and waits to be recovered.
  Task<bool> root_is_to_be_had();

 private:
  Result<> forget_replayed(const ReplayReport& report);
  Task<void> keep_totals();
  Task<Result<>> take_over_totals_of_others();
  Task<void> correct_root();

  Filesystem& fs_;
  const JournalId own_journal_;
  bool totals_left_ = false;
  bool root_shown_as_it_was_ = false;  ///< while a dead node has it
  Event ending_;
  Scope background_;
};

}  // namespace corral
