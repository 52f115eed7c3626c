/// Glocks: the locks under which everything on the volume is read, cached and changed. Types and numbers are GFS2's.
///
/// A holder has the glock shared (read, cache) or exclusive (change); deferred is shared for O_DIRECT I/O that bypasses
/// caches. Requests are granted in order of arrival; compatible ones together. What was read under a glock (its
/// BlockOwner) stays cached after the last holder has released it.
///
/// The node's own mode, which the LockSpace has granted, covers all holders. The node keeps it until other nodes want
/// it (LockClient::blocked). The glock is then demoted: after a minimum hold time if it is in use, and once its holders
/// have released it. Requests that arrive after the hold time wait for the next promote. So neither this node's
/// requests nor other nodes starve. A demote from exclusive writes all changes in place and leaves no live log entry of
/// them, because another node will change those blocks (GlockOperations::write). A demote to unlocked invalidates all
/// that is cached under the glock (GlockOperations::invalidate, BlockCache::release).
///
/// glock_use.h counts the holders, mode_change.h changes the node's mode, glock_operations.h has what differs by kind.
///
/// Order, to be free of deadlock: directories before what they contain (two directories: an ancestor first, else by
/// block number), inodes of one kind by block number, then resource groups by block number, then quota. A transaction
/// is begun only when all glocks it needs are held: a demote needs a commit, and a commit waits for open transactions.
/// docs/internals/LOCKING.md has the table.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

#include <boost/intrusive/list.hpp>
#include <boost/smart_ptr/intrusive_ptr.hpp>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/result.h"
#include "fs/core/locks/glock_observer.h"
#include "fs/core/locks/glock_use.h"
#include "fs/core/locks/lock_space.h"
#include "fs/core/locks/peers.h"
#include "journal/block_cache.h"

namespace corral {

class GlockTable;
class Glock;
void intrusive_ptr_add_ref(Glock* glock);
void intrusive_ptr_release(Glock* glock);
using GlockRef = boost::intrusive_ptr<Glock>;

/// The right to use what a glock protects, until destroyed or released.
class [[nodiscard]] GlockHolder {
 public:
  GlockHolder() = default;
  GlockHolder(GlockHolder&& other) noexcept;
  GlockHolder& operator=(GlockHolder&& other) noexcept;
  ~GlockHolder() { release(); }
  void release();
  bool held() const { return glock_ != nullptr; }
  GlockMode mode() const { return mode_; }
  Glock& glock() const { return *glock_; }
  /// This holder does not count in Glock::data_version(): it changes no file data, or drops the copies itself.
  void keep_data_version();
  /// Turns the only holder into one of another mode, which the node's mode covers. No demote can come in between.
  void convert(GlockMode mode);

 private:
  friend class Glock;
  friend class ModeChange;
  GlockHolder(GlockRef glock, GlockMode mode) : glock_(std::move(glock)), mode_(mode) {}
  GlockRef glock_;
  GlockMode mode_ = GlockMode::shared;
  bool keeps_data_version_ = false;
};

/// What this node has learned about the other nodes' handles of a file. They take the inode glock to open or resize the
/// file, so all of it is dropped when this node's mode changes.
struct PeerHandles {
  std::optional<NodeSet> audience;  ///< in EX: the nodes that have the file open
  NodeSet deferring = 0;            ///< of those, the ones that need no growth notice (Interest::all_but_growth)
  std::uint32_t version = 0;        ///< counts the changes of the mode
  bool has_no_writer = false;       ///< for speed only
  bool have_size = false;           ///< in PR: every open handle's i_size is the file's size
};

/// How far a change of the node's mode has got. glock.cpp has the table of transitions and each state's invariants,
/// and docs/internals/LOCKING.md has a diagram.
enum class GlockState : std::uint8_t {
  stable,        ///< no change is in flight
  pending,       ///< ModeChange::run() chooses its next step, or waits for the hold time or a full thin pool
  invalidating,  ///< GlockTable::on_invalidate runs, before a demote
  serving,       ///< the same, but requests are granted out of turn and after the hold time
  // No request is granted in the following states.
  demoting,   ///< writing back, invalidating blocks, converting the lock
  promoting,  ///< waiting for the lockspace on behalf of the first waiter
  trying,     ///< waiting for the lockspace on behalf of Glock::attempt()
};

class Glock : public boost::intrusive::list_base_hook<> {
 public:
  const GlockName& name() const { return name_; }
  /// "inode 1234"
  std::string describe() const;
  /// Cached blocks that this glock protects.
  BlockOwner& blocks() { return blocks_; }
  const BlockOwner& blocks() const { return blocks_; }

  /// Waits for its turn, and until the node is certain of its locks. EIO when the mount has withdrawn, EINTR when the
  /// request is cancelled (base/async/cancellation_token.h).
  Task<Result<GlockHolder>> acquire(GlockMode mode);
  /// Empty if it cannot be had at once; never asks other nodes.
  std::optional<GlockHolder> try_acquire(GlockMode mode);
  /// Joins the present holders out of turn: for work that one of them may wait for. Without holders it is like
  /// try_acquire().
  std::optional<GlockHolder> try_join(GlockMode mode);
  /// A try-lock: empty if a holder here, or another node, conflicts. Waits for the lockspace's replies, and for the
  /// demote of a glock without holders, but for no holder. EIO and EINTR like acquire().
  Task<Result<std::optional<GlockHolder>>> attempt(GlockMode mode, LockHow how = LockHow::attempt);

  bool held_by_anyone() const { return use_.is_held(); }
  bool contended() const { return !queue_.empty(); }
  /// The time of the last promote.
  Time granted_at() const { return use_.granted_at(); }
  /// The mode of this node as a whole.
  GlockMode node_mode() const { return node_mode_; }
  /// The value that goes with the glock's name on all nodes, as the last exclusive holder wrote it. To be read under
  /// the glock, and written by an exclusive holder.
  const LockValue& value() const { return value_; }
  void set_value(const LockValue& value);
  /// Switches between GlockState::invalidating and GlockState::serving, and does nothing in other states. For an
  /// invalidation that depends on the reply to a request that waits here.
  void serve_while_invalidating(bool serve = true);
  /// What it protects was freed: once the glock has no references any more, it is released by
  /// GlockTable::release_unneeded().
  void set_unneeded() { unneeded_ = true; }
  /// For speed only: the hold time continues between these calls, as if a writer held the glock.
  void begin_finishing() { use_.begin_finishing(); }
  void end_finishing() { use_.end_finishing(now()); }
  /// For speed only: see GlockUse::note_streaming().
  void note_streaming() { use_.note_streaming(now()); }
  /// A copy of a file's data is valid for a later shared holder that finds the same version.
  std::uint64_t data_version() const { return use_.data_version(); }
  /// Other nodes wait for it: a demote may be in flight.
  bool wanted_elsewhere() const { return demote_.has_value(); }
  /// True if other nodes have waited for longer than the hold time: a holder should release it and queue again.
  bool overdue() const { return demote_.has_value() && now() >= hold_time_end(); }
  PeerHandles& peer_handles() { return peer_handles_; }
  /// For operators: the application's thread that has acquired it last, or 0.
  std::uint32_t last_thread() const { return last_thread_; }
  /// The same, but 0 if that was so long ago that another process may have the ID.
  std::uint32_t recent_thread() const {
    return held_by_anyone() || now() - used_at() < std::chrono::minutes(1) ? last_thread_ : 0;
  }

  // For fs/core/idle_glocks.h.

  /// This node has changed the file or one below it, apart from an access time, or uses the resource group.
  void set_worked_on() { is_worked_on_ = true; }
  bool is_worked_on() const { return is_worked_on_; }
  Time used_at() const { return use_.used_at(); }
  /// How far an idle inode's release has got. Each holder resets it.
  enum class Idleness : std::uint8_t { used, released, evicting, kept };
  Idleness idleness() const { return idleness_; }
  void set_idleness(Idleness idleness) { idleness_ = idleness; }

 private:
  friend class GlockTable;
  friend class GlockHolder;
  friend class ModeChange;
  friend void intrusive_ptr_add_ref(Glock* glock);
  friend void intrusive_ptr_release(Glock* glock);

  struct Request : Waiter {
    Request(Glock& g, GlockMode m) : glock(g), mode(m) {}
    ~Request();
    bool await_ready();
    void await_suspend(std::coroutine_handle<> waiting);
    /// False if it was refused, or is not wanted any more.
    bool await_resume();
    Glock& glock;
    InterruptibleWait interruptible;
    GlockMode mode;
    bool granted = false;
    std::optional<Time> waits_for_others_since;
  };

  /// The cached blocks; the glock goes with the last of them if it has no references.
  class Blocks final : public BlockOwner {
   public:
    explicit Blocks(Glock& glock) : glock_(glock) {}
    std::string describe() const override { return glock_.describe(); }

   private:
    void emptied() override { glock_.free_if_unused(); }
    Glock& glock_;
  };

  Glock(GlockTable& table, GlockName name, GlockMode node_mode);
  bool is_idle() const { return references_ == 0 && blocks_.empty(); }
  void free_if_unused();
  /// Asserts that the transition is in the table, and that the invariants of both states hold.
  void set_state(GlockState next, GlockMode target);
  void set_state(GlockState next) { set_state(next, target_); }
  void check_state() const;
  bool is_converting() const { return state_ >= GlockState::demoting; }
  bool is_covered(GlockMode mode) const { return covers(node_mode_, use_.node_mode_for(mode)); }
  /// False while the node's mode does not cover the request, or a demote comes first.
  bool may_grant(GlockMode mode) const {
    return !is_converting() && is_covered(mode) && (state_ == GlockState::serving || !overdue());
  }
  bool try_grant(GlockMode mode);
  void grant(Request& request);
  void leave(GlockMode mode);
  void grant_in_order();
  /// Grants what it can. After GlockTable::wait_no_more() it fails the requests that need a promote.
  void run_queue();
  void fail_waiters();
  void cancel_unwanted_promote();
  const Request& first_waiter() const { return static_cast<const Request&>(*queue_.first()); }
  Time now() const;

  // The node's mode
  void request_demote(GlockMode wanted);
  void invalidate_peer_handles() { peer_handles_ = {.audience = {}, .version = peer_handles_.version + 1}; }
  /// How long other nodes wait for it, as it is used now.
  Time hold_time_end() const;
  bool is_change_due() const;
  /// True if the first request in the queue needs more than the node's mode: then no request can be granted.
  bool needs_promote() const;
  /// True if the mode needs a promote, and GlockTable::wait_no_more() was called.
  bool must_not_wait_for(GlockMode mode) const;
  /// Runs the queue, and starts a promote or a demote if one is due.
  void advance();

  GlockTable& table_;
  GlockName name_;
  Blocks blocks_;
  std::uint32_t references_ = 0;
  std::uint32_t last_thread_ = 0;
  GlockUse use_;
  WaitList queue_;
  PeerHandles peer_handles_;
  bool unneeded_ = false;
  bool is_worked_on_ = false;
  Idleness idleness_ = Idleness::used;

  GlockMode node_mode_;
  GlockState state_ = GlockState::stable;
  /// The mode of the demote, or of the request that is promoted for. Unused while stable or pending.
  GlockMode target_ = GlockMode::unlocked;
  struct DemoteRequest {
    GlockMode to;
    bool is_remote = false;  ///< another node has asked, and not only this node's LRU
  };
  std::optional<DemoteRequest> demote_;  ///< may arrive in any state
  Time demote_retry_at_{};               ///< after a full thin pool has refused the write-back
  LockValue value_{};
  Signal change_ended_;  ///< or need not wait for the hold time any more
};

/// Since the mount began.
struct GlockCounters {
  std::uint64_t hits = 0;       ///< granted at once
  std::uint64_t waits = 0;      ///< waited for, here or for other nodes
  std::uint64_t promotes = 0;   ///< asked of the lock space
  std::uint64_t demotes = 0;    ///< for other nodes, or to free memory
  std::uint64_t callbacks = 0;  ///< wanted by other nodes
};

/// All glocks of a mount. A glock lives while it has references, blocks are cached under it, or the node has a lock
/// that it must release.
class GlockTable final : public LockClient {
 public:
  /// Without a lock space the node is alone. Both outlive the table.
  explicit GlockTable(Executor& executor, LockSpace* lock_space = nullptr);
  /// All references and cached blocks must have gone.
  ~GlockTable() override;
  GlockRef get(GlockType type, std::uint64_t number);
  /// Null if there is none. Unlike get(), this does not count as a use.
  const Glock* find(GlockName name) const;
  /// Visits about so many glocks from `position` on, and advances that. Returns false at the end. If the table grows
  /// between two calls, some glocks are missed or visited twice. The visitor must not add or remove one.
  bool visit(std::size_t& position, std::size_t count, const std::function<void(Glock&)>& visitor);
  /// Starts a demote to unlocked, unless it is held or waited for.
  void release(GlockName name);
  /// The glocks whose mode is changing.
  std::size_t changes() const { return changes_ != nullptr ? changes_->running() : 0; }
  LockSpace& lock_space() { return lock_space_; }
  /// True if other nodes may share the volume.
  bool clustered() const { return standing_mode_ != GlockMode::exclusive; }

  /// To be set before the first glock is acquired on a clustered mount.
  void set_keeper(GlockKeeper* keeper, BlockCache* cache);
  /// Invalidates what the upper layer (the kernel) caches under an inode's glock and may not keep in the mode `to`.
  /// Awaited before the demote, when the glock has no holders. Requests wait meanwhile, unless the upper layer calls
  /// Glock::serve_while_invalidating(). It is called again if any request was granted.
  std::function<Task<void>(Glock& glock, GlockMode to)> on_invalidate;
  /// How often on_invalidate was due. What was read under a glock may be remembered by the upper layer if this number
  /// has not changed since the glock was released.
  std::uint64_t invalidations() const { return invalidations_; }
  /// Another node wants to free the inode, or memory is short: the upper layer should release what it does not use.
  /// Must not wait.
  std::function<void(BlockNo inode)> on_free_wanted;
  /// The same for an inode that has been idle for long. Returns false if the upper layer has to be asked again later.
  std::function<bool(BlockNo inode)> on_idle;

  /// True if demoting the file's data glock would cost the kernel its pages of an open file.
  std::function<bool(BlockNo inode)> has_dirtiable_pages;
  GlockObserver* observer = nullptr;

  /// The node dies: stops the mode changes in flight. Call it before anything that a keeper uses is destroyed.
  void abandon();
  /// After a withdraw: every acquire from now on fails with EIO, those that wait too; no glock is demoted any more.
  void refuse();
  bool refusing() const { return refusing_; }
  /// Releases the locks of this type that no coroutine here holds or waits for.
  Task<void> release_all(GlockType type);
  /// Starts to release the locks of freed inodes. Another node that gets their resource group creates inodes in the
  /// same blocks, and would have to call back two locks for each.
  void release_unneeded();
  /// Starts no more demotes, and waits for those in flight. For unmounting, before the journal is shut down.
  Task<void> settle();
  /// At the end of the mount, when nothing is cached any more: releases every lock.
  Task<void> leave();
  std::size_t size() const { return glocks_.size(); }
  /// What all glocks take of this process's memory, and their locks.
  std::uint64_t memory_bytes() const;
  /// Glocks that are kept although nothing is cached under them may take so much; the least recently used are
  /// released first.
  void set_idle_limit_bytes(std::uint64_t limit_bytes) { idle_limit_bytes_ = limit_bytes; }
  const GlockCounters& counters() const { return counters_; }

  /// Glocks that are waited for, with holders and the node's modes, a line each: for an operator who looks into a hang.
  std::vector<std::string> waiting() const;

  void blocked(GlockName name, GlockMode wanted) override;
  bool is_at_work(GlockName name) const override;
  bool reads_widely() const override { return reads_widely_; }
  void set_reads_widely(bool widely) { reads_widely_ = widely; }
  /// Requests that would have to wait for other nodes fail with EINTR, attempts are in vain.
  void wait_no_more() override;
  bool waits_no_more() const { return waits_no_more_; }

 private:
  friend class Glock;
  friend class ModeChange;
  friend void intrusive_ptr_add_ref(Glock* glock);
  friend void intrusive_ptr_release(Glock* glock);
  struct Hash {
    std::size_t operator()(const GlockName& name) const {
      return std::hash<std::uint64_t>{}(name.number * 16 + static_cast<std::uint64_t>(name.type));
    }
  };
  using Idle = boost::intrusive::list<Glock>;  ///< that only the node's mode keeps, least recently used first
  Idle& idle_like(const Glock& glock) { return glock.unneeded_ ? unneeded_ : idle_; }
  void note_idle(Glock& glock);
  bool too_many_idle() const;

  Executor& executor_;
  LocalLockSpace alone_;
  LockSpace& lock_space_;
  const GlockMode standing_mode_;
  GlockKeeper* keeper_ = nullptr;
  BlockCache* cache_ = nullptr;
  std::unordered_map<GlockName, std::unique_ptr<Glock>, Hash> glocks_;
  Idle idle_;
  Idle unneeded_;
  std::uint64_t idle_limit_bytes_ = 64u << 20;
  std::uint64_t invalidations_ = 0;
  HandOverTime hand_over_;
  GlockCounters counters_;
  bool refusing_ = false;
  bool settled_ = false;
  bool waits_no_more_ = false;
  bool reads_widely_ = false;
  std::unique_ptr<Scope> changes_;
};

}  // namespace corral
