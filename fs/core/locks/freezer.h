/// Freezing the volume on all nodes, so that a copy of its device, taken meanwhile, is a volume as after an orderly
/// unmount: nothing of it is to be replayed.
///
/// As in GFS2, all nodes that change the volume hold the freeze glock together, and a node freezes the volume by taking
/// that glock exclusively. So each node gives it up, and before that comes to rest (come_to_rest()): it writes what is
/// dirty, the totals and the quota's books, and ends the journal like that of a frozen volume. An operation that
/// changes something waits for the glock before it takes any other; reading goes on. A node that mounts waits, too.
///
/// The frozen volume belongs to the node that froze it: its unmount thaws, and so does its death, once it is recovered.
/// If another node dies, either it had given up the glock and has nothing to be replayed, or the volume is frozen only
/// when that node is recovered. Another node thaws by asking for the thaw glock, which the node that froze holds
/// shared. The value of the record glock names that node.
///
/// Work of the background that comes up meanwhile, such as freeing unlinked inodes, waits; access times stay as they
/// are. A journal that ends in this way says that its node may have such work left: the next mount that reads it looks
/// for that.
///
/// A pause brings only this node to rest. The node keeps the freeze glock, and a shared holder keeps its own changes
/// out, so it can resume without any other node.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <stop_token>

#include "base/async/sync.h"
#include "fs/core/volume.h"

namespace corral {

class Freezer {
 public:
  /// `write_out` writes all that is in memory only, and may wait for other nodes. `self` is this node's journal.
  Freezer(Volume& volume, JournalId self, std::function<Task<Result<>>()> write_out);

  struct Frozen {
    std::optional<JournalId> by;  ///< the journal of the node that froze the volume, as far as is known
    WallTime since;               ///< when it did, or when this node came to rest for it
    std::int64_t until = 0;       ///< second at which that node thaws it by itself; 0: not
  };
  /// While the volume is frozen, as far as this node knows without asking; also while it is being frozen.
  const std::optional<Frozen>& frozen() const { return frozen_; }
  bool frozen_here() const { return held_.has_value(); }

  /// At mount, before anything is changed: waits while the volume is frozen, and says so.
  Task<Result<GlockHolder>> enter();
  /// Returns when all nodes have come to rest. EBUSY where it is frozen already, and says by which node; ETIMEDOUT
  /// where some node does not come to rest in that time, ECANCELED after a stop: then everything goes on. With
  /// `at_most` it thaws by itself after that time, so that nothing waits for ever when the thaw was forgotten.
  Task<Result<>> freeze(Duration patience, std::stop_token stop = {}, std::optional<std::chrono::seconds> at_most = {});
  struct Paused {
    GlockHolder record;  ///< A freeze would wait for this node, and block those that have not paused yet.
    GlockHolder changes;
  };
  /// Pauses this node for as long as the result lives. No operator sees or thaws that. It fails like freeze().
  Task<Result<Paused>> pause(Duration patience, std::stop_token stop = {});
  /// Pauses this node for another one, which holds a Paused and may hang. A further call replaces `until`. After a
  /// failure the node just resumes.
  void pause_for_peer(Time until, std::function<void()> on_quiesced);
  bool is_pausing_for_peer() const { return peer_pause_ && peer_pause_->running() != 0; }
  bool has_quiesced_for_peer() const { return has_quiesced_for_peer_; }
  /// Ends the pause for another node.
  void resume();
  /// Returns when this node may change the volume again. EINVAL where it is not frozen.
  Task<Result<>> thaw();
  /// What is left to be written at unmount needs the right to change the volume; none where it is frozen and this node
  /// at rest.
  Task<Result<std::optional<GlockHolder>>> change_unless_at_rest();
  /// At unmount: thaws what this node has frozen, and asks for nothing any more.
  Task<void> close();
  /// Lets go of everything where it stands.
  void abandon();

  // GlockKeeper's
  /// The freeze glock is about to be given up.
  Task<Result<>> giving_up();
  void thaw_wanted();

 private:
  struct Held {
    GlockHolder changes;  ///< the freeze glock, exclusive
    GlockHolder requests;
  };
  Task<void> take(std::optional<Result<GlockHolder>>& into, GlockMode mode);
  Task<Result<GlockHolder>> take_in_time(GlockMode mode, const Time& give_up, std::stop_token stop);
  Task<Result<>> come_to_rest();
  Task<void> write_out(std::optional<Result<>>& outcome);
  Task<Result<GlockHolder>> quiesce_for_peer();
  Task<void> stay_paused(std::function<void()> on_quiesced);
  Task<Result<GlockHolder>> record_unless_frozen(GlockMode mode);
  Task<Result<std::optional<Frozen>>> frozen_by_record();
  Task<Result<>> thaw_here();
  Task<void> thaw_here_and_tell();
  Task<void> follow();
  Task<void> thaw_in_time();
  std::string describe(const Frozen& frozen) const;
  std::unexpected<Error> refuse(const Frozen& frozen) const;

  Volume& volume_;
  JournalId self_;
  std::function<Task<Result<>>()> write_out_;
  GlockRef changes_;
  GlockRef requests_;
  GlockRef record_;
  std::optional<Held> held_;
  std::optional<Frozen> frozen_;
  Mutex turn_;
  Signal changed_;
  std::unique_ptr<Scope> follower_;
  std::unique_ptr<Scope> thawing_;
  std::optional<Time> thaw_at_;
  std::unique_ptr<Scope> timer_;
  Time resume_at_{};
  bool has_quiesced_for_peer_ = false;
  std::unique_ptr<Scope> peer_pause_;
};

}  // namespace corral
