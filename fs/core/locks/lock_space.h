/// The seam between glocks and the lock manager of a cluster, which grants them to this node. Where the node is alone
/// (lock_nolock) it has every lock without asking. A node has at most one lock of each name.
#pragma once

#include <array>
#include <compare>
#include <cstddef>
#include <cstdint>

#include "base/async/task.h"
#include "base/result.h"

namespace corral {

/// LM_TYPE_*: first half of a glock's name.
enum class GlockType : std::uint8_t {
  nondisk = 1,
  inode = 2,
  resource_group = 3,
  meta = 4,
  iopen = 5,
  flock = 6,
  plock = 7,
  quota = 8,
  journal = 9,
  /// Corral's own: the right to change a regular file's data, or to keep it in the kernel's page cache.
  data = 16,
};

/// LM_ST_*. Shared and deferred exclude each other; exclusive excludes all. A holder never has `unlocked`, a node may.
enum class GlockMode : std::uint8_t { unlocked, shared, deferred, exclusive };

struct GlockName {
  GlockType type;
  std::uint64_t number;
  auto operator<=>(const GlockName&) const = default;
};

/// GFS2_FREEZE_LOCK: held together by all nodes that change the volume, exclusively by the one that froze it (Freezer).
inline constexpr GlockName kFreezeGlock{GlockType::nondisk, 2};
/// Deferred where GFS2 has shared: a dead node's lock in this mode stands in the way until its journal was replayed.
inline constexpr GlockMode kChangeMode = GlockMode::deferred;
/// Held shared by the node that has frozen the volume: asking for it exclusively requests a thaw. Corral's own.
inline constexpr GlockName kThawGlock{GlockType::nondisk, 4};
/// Held exclusively during a freeze or a thaw; its value names the node that has frozen the volume. Corral's own.
inline constexpr GlockName kFreezeRecordGlock{GlockType::nondisk, 5};
/// Deferred for a node that has counted blocks or inodes that others do not know of; exclusive for a node that wants to
/// know all (shared_totals.h). Corral's own.
inline constexpr GlockName kTotalsGlock{GlockType::nondisk, 6};

/// The inode, iopen and data glocks of so many neighbouring blocks are a family (fs/node/dlm_lock_space.h).
inline constexpr std::uint64_t kFamilyBlocks = 256;

/// True if two nodes may have the modes at the same time.
constexpr bool compatible(GlockMode a, GlockMode b) {
  if (a == GlockMode::unlocked || b == GlockMode::unlocked) return true;
  return a == b && a != GlockMode::exclusive;
}
/// True if the first mode allows all that the second one allows.
constexpr bool covers(GlockMode has, GlockMode wanted) {
  return has == wanted || has == GlockMode::exclusive || wanted == GlockMode::unlocked;
}

/// 32 bytes that go with the name of a lock of type nondisk. A node writes them when it gives up an exclusive lock, and
/// reads them when it is granted the lock. Of other types nothing is kept.
using LockValue = std::array<std::byte, 32>;

/// How a stronger mode is asked for.
enum class LockHow : std::uint8_t {
  wait,               ///< until the others have given way
  attempt,            ///< granted at once or denied; those in the way are called back all the same
  attempt_unnoticed,  ///< the same, but no node is called back
  /// An attempt, but where dead nodes may have had the lock it is decided when they are recovered: denied then means
  /// that a living node has the lock and was called back.
  attempt_among_living,
};

enum class LockOutcome : std::uint8_t {
  granted,
  /// An attempt found another node in the way; or a conversion waits for a node whose own conversion waits for this one
  /// (the old mode is kept: unlock, then ask anew); or it was cancelled.
  denied,
  /// The lock space is gone for this node (fenced, left): nothing it had is valid any more.
  withdrawn,
};

struct LockAnswer {
  LockOutcome outcome = LockOutcome::granted;
  LockValue value{};  ///< zeros if no node wrote one
};

/// Receives the lock space's callbacks, on the node's own thread.
class LockClient {
 public:
  virtual ~LockClient() = default;
  /// Other nodes wait for the lock in `wanted`: come down to a mode compatible with that. May come late, for a lock
  /// that was given up meanwhile. Must not wait.
  virtual void blocked(GlockName name, GlockMode wanted) = 0;
  /// A request of this node holds the lock, or has just changed something under it.
  virtual bool is_at_work(GlockName name) const = 0;
  /// Processes of this node go through whole directories: what it wants to read it will want the neighbours of, too.
  virtual bool reads_widely() const = 0;
  /// This node unmounts, and other nodes may not answer for long: from now on it makes do with the locks that it has.
  virtual void wait_no_more() = 0;
};

class Peers;

class LockSpace {
 public:
  virtual ~LockSpace() = default;
  /// The mode in which this node has every lock without asking: exclusive where there is no other node, else unlocked.
  virtual GlockMode standing_mode() const = 0;
  /// The client to call back; null for none.
  virtual void set_client(LockClient* client) = 0;
  /// Changes the lock from the mode `held` to `wanted`. Coming down is always granted and writes `value` if `held` is
  /// exclusive. One change of a name at a time.
  virtual Task<LockAnswer> change(GlockName name, GlockMode held, GlockMode wanted, LockHow how, LockValue value) = 0;
  /// True if any change of the lock is granted at once, for it is known that no other node has it.
  virtual bool unshared(GlockName) const { return false; }
  /// True if a request for the lock needs no other node, unless one holds that very lock.
  virtual bool is_decided_here(GlockName name) const { return unshared(name); }
  /// Has the block's family become unshared() if no other node uses it, and stay so even without glocks.
  virtual void set_spare(std::uint64_t /*block*/, bool /*spare*/) {}
  /// Called twice a minute. Drops the dependencies on other nodes that are no longer needed.
  virtual void tidy() {}
  /// The members of the cluster.
  virtual std::size_t nodes() const { return 1; }
  /// What a waiting change() has asked for is not wanted any more: it ends as denied, unless it is granted first.
  virtual void cancel(GlockName name) = 0;
  /// False while this node cannot tell whether its locks are still its own: it may have been fenced, and others have
  /// been granted what it had. Then nothing may be answered from under a lock, whatever is cached.
  virtual bool certain() const = 0;
  /// Whether it was at Clock::recent(). Enough where no process learns the outcome before this is asked once more, with
  /// the clock read anew.
  virtual bool was_certain() const { return certain(); }
  /// certain() stays true until then, unless the node ends by itself. A time in the past where that is not known.
  virtual Time certain_until() const { return {}; }
  /// No other node can take this node's locks before then, even if this process crashes now. That is much earlier than
  /// certain_until(), because the others do not wait for the failure timeout once a process has exited.
  virtual Time owned_until() const { return certain_until(); }
  /// Returns when certain() again, or with false when the lock space is gone for this node.
  virtual Task<bool> wait_until_certain() = 0;
  /// True while the locks of a dead node are blocked, until its journal is replayed.
  virtual bool awaits_recovery() const { return false; }
  /// Null where no other node can have a file open.
  virtual Peers* peers() { return nullptr; }
  /// What the node's locks take of this process's memory.
  virtual std::uint64_t memory_bytes() const { return 0; }
  /// The node lets go of all its locks at once, at unmount, after everything was written.
  virtual Task<void> leave() = 0;
};

/// lock_nolock: the only node has everything, always.
class LocalLockSpace final : public LockSpace {
 public:
  GlockMode standing_mode() const override { return GlockMode::exclusive; }
  void set_client(LockClient*) override {}
  Task<LockAnswer> change(GlockName, GlockMode, GlockMode, LockHow, LockValue value) override {
    co_return LockAnswer{LockOutcome::granted, value};
  }
  void cancel(GlockName) override {}
  bool certain() const override { return true; }
  Time certain_until() const override { return Time::max(); }
  Task<bool> wait_until_certain() override { co_return true; }
  Task<void> leave() override { co_return; }
};

}  // namespace corral
