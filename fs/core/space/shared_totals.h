/// Free space and inodes of the volume as all nodes together know them, at the moment a process asks.
///
/// Each node counts what it allocates and frees in a file of its own (StatfsCounters), and others would hear of it only
/// now and then. So a node that counts something has the totals glock deferred, together with others that do; a node
/// that wants to know the sum asks for it exclusively. Giving it up, in whatever mode, a node adds what it has counted
/// to the file statfs (GlockKeeper::write_statfs). Where no other node counts the glock stays, and asking costs
/// nothing.
#pragma once

#include <deque>
#include <functional>
#include <memory>

#include "base/async/sync.h"
#include "fs/core/locks/bounded_request.h"
#include "fs/core/space/statfs_counters.h"
#include "fs/core/volume.h"

namespace corral {

class SharedTotals {
 public:
  SharedTotals(Volume& volume, StatfsCounters& counters);

  /// True if others are told what this node counts.
  bool noticed() const { return covers(glock_->node_mode(), GlockMode::deferred) && !glock_->wanted_elsewhere(); }
  /// Before this node counts something: returns when it is noticed; soon in any case, for others may be slow.
  Task<void> have_noticed();
  /// This node has counted something. Another node may have asked since have_noticed().
  void counted();
  /// With what other nodes have counted up to now.
  Task<Result<SpaceFigures>> figures();
  /// Reads the master file again, unless its glock takes longer than this. It asks no node for its changes.
  Task<Result<>> reread(Duration longest);
  /// Returns when the others have added what they had counted. Does without them if one does not answer soon, and where
  /// they were asked very often lately: each time costs them a commit. Returns false in the first case.
  Task<bool> gather();
  /// An unlinked inode is cached on several nodes, and the last to drop it will free it.
  void expect_free(BlockNo inode);
  /// Call this before refusing an allocation. Waits until those inodes are freed, and lets the next gather() see that.
  /// A node does not tell whether it has a file open or only cached, so each inode is given up after a while.
  Task<void> await_expected_frees(std::function<Task<Result<ondisk::BlockState>>(BlockNo)> state_of);
  /// GlockKeeper's: the glock is about to be given up.
  Task<Result<>> giving_up();
  /// Asks for nothing any more.
  void close();

 private:
  Task<void> take();

  Volume& volume_;
  StatfsCounters& counters_;
  GlockRef glock_;
  Time next_question_{};  ///< if they were asked at an even pace
  bool slow_ = false;     ///< other nodes are slow to notice: have_noticed() does not wait for them
  struct ExpectedFree {
    BlockNo inode;
    Time until;
  };
  std::deque<ExpectedFree> expected_;  ///< oldest first
  BoundedRequest question_;
  BoundedRequest reading_;  ///< of the statfs file's glock
  Signal taken_;
  std::unique_ptr<Scope> taking_;  ///< null after close()
};

}  // namespace corral
