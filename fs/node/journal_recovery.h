/// Replays dead nodes' journals on the disk, while the filesystem stays mounted.
///
/// The first member replays every dirty journal before it requests a lock or admits a node. Later, the leader replays
/// each dead node's journal under that journal's lock, which excludes other replayers. The logged blocks are still
/// covered by the dead node's locks. A journal is read only after its node is fenced. Replay is idempotent, so another
/// node can restart it at any point.
#pragma once

#include <map>

#include "dlm/cluster/fencer.h"
#include "fs/core/filesystem.h"
#include "fs/node/node_events.h"
#include "fs/node/node_incarnation.h"

namespace corral {

class JournalRecovery {
 public:
  /// All arguments must outlive this object. Journals are replayed on `volume`.
  JournalRecovery(NodeIncarnation& incarnation, NodeEvents& events, Device& volume, cluster::Fencer& fencer);

  /// Call this on the first member. An error is fatal for the node.
  Task<Result<>> replay_all();
  /// Call this if another node was the first member.
  void all_were_replayed() { all_replayed_.set(); }
  bool all_replayed() const { return all_replayed_.is_set(); }

  /// Returns when the dead node's journal is replayed and membership knows it, or when this node leaves the work to
  /// others. Fails if this node has ended or was fenced.
  Task<Result<>> recover(Member dead);
  /// The last error of each replay that this node is retrying.
  const std::map<Member, Error>& failures() const { return failures_; }
  /// Call this on the last member. Merges dead nodes' statfs deltas.
  Task<void> settle_volume();

  /// Sets the filesystem to notify of replayed journals.
  void set_filesystem(Filesystem& filesystem);
  /// Returns when no running replay uses the filesystem.
  Task<void> take_filesystem_away();
  /// Null while none is mounted.
  Filesystem* filesystem() const { return filesystem_; }

 private:
  Task<Result<>> wait_until_unwritten(JournalId journal);
  Task<Result<>> wait_until_fenced(Member dead);
  Task<Result<ReplayReport>> replay_for_filesystem(Member dead);
  Task<Result<ReplayReport>> replay(Member dead, bool leave_work);

  NodeIncarnation& incarnation_;
  NodeEvents& events_;
  Device& volume_;
  cluster::Fencer& fencer_;
  Event all_replayed_;
  std::map<Member, Error> failures_;
  Filesystem* filesystem_ = nullptr;
  Gate filesystem_stays_;      ///< closed before the unmount starts
  bool orphans_left_ = false;  ///< a journal was replayed while no filesystem was mounted
};

}  // namespace corral
