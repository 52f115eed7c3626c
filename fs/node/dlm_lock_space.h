/// Glocks from the lock manager: fs/core/locks/lock_space.h over dlm/lock_manager.h.
///
/// Shared is PR, deferred CW, exclusive EX; unlocked is no lock at all. A glock's resource is named as GFS2's messages
/// name glocks, type and hexadecimal number ("2/805c"), in the lockspace kGlocks. Value blocks go along with
/// those that have one (LockValue).
///
/// The inode, iopen and data glocks of 256 neighbouring blocks are a family, and it has a lock of its own ("2/805xx")
/// that every node has which has one of its glocks:
///
///   EX  No other node has any of them. This node grants itself what it needs, and no glock costs the lock manager
///       anything.
///   PR  No node has more than shared ones, which each node grants itself. So a node that goes through files that
///       another one has made asks once for many.
///   CW  Each glock has a lock of its own. CW, because one may write under it: the lock manager keeps others from the
///       family until the journal of a dead node that had it is replayed, whether that node had locks of single glocks
///       or had granted them to itself.
///
/// docs/internals/LOCKING.md tells how a family goes from one to the other.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <unordered_map>

#include "base/async/sync.h"
#include "dlm/lock_manager.h"
#include "fs/core/locks/lock_space.h"
#include "fs/core/locks/peers.h"
#include "fs/node/saved_node.h"

namespace corral {

/// The lockspaces of a mount.
inline constexpr dlm::LockspaceId kGlocks{1};
inline constexpr dlm::LockspaceId kPosixLocks{2};  ///< fcntl
inline constexpr dlm::LockspaceId kFileLocks{3};   ///< flock
inline constexpr dlm::LockspaceId kServiceLocks{4};

dlm::ResourceName glock_resource(GlockName name);
/// The inverse, for a resource that names a data glock.
std::optional<GlockName> data_glock_of(const dlm::ResourceName& resource);
/// Inodes that lie side by side, made one after the other mostly, are of one family; all other resources are alone.
dlm::ResourceName glock_family(const dlm::ResourceName& resource);
dlm::Mode dlm_mode(GlockMode mode);
/// The glock mode that a request for this lock mode stands for.
GlockMode glock_mode(dlm::Mode mode);

/// How long what was granted is to be relied on.
class Lease {
 public:
  virtual ~Lease() = default;
  virtual bool certain() const = 0;
  virtual bool was_certain() const = 0;                         ///< at Clock::recent()
  virtual Time certain_until() const { return {}; }             ///< see LockSpace
  virtual Time owned_until() const { return certain_until(); }  ///< see LockSpace
  virtual Task<bool> wait_until_certain() = 0;
  virtual bool awaits_recovery() const { return false; }  ///< see LockSpace
};

class DlmLockSpace final : public LockSpace {
 public:
  /// Manager and lease outlive it. Destroyed when nothing waits in it any more.
  DlmLockSpace(Executor& executor, dlm::LockManager& manager, Lease& lease, Logger log);
  ~DlmLockSpace() override;

  GlockMode standing_mode() const override { return GlockMode::unlocked; }
  void set_client(LockClient* client) override { client_ = client; }
  Task<LockAnswer> change(GlockName name, GlockMode held, GlockMode wanted, LockHow how, LockValue value) override;
  bool unshared(GlockName name) const override;
  bool is_decided_here(GlockName name) const override;
  void set_spare(std::uint64_t block, bool spare) override;
  void tidy() override;
  std::size_t nodes() const override { return manager_.view().members.size(); }
  /// What waits for the family's lock goes on: that is soon over.
  void cancel(GlockName name) override;
  bool certain() const override { return lease_.certain(); }
  Time certain_until() const override { return lease_.certain_until(); }
  Time owned_until() const override { return lease_.owned_until(); }
  bool was_certain() const override { return lease_.was_certain(); }
  Task<bool> wait_until_certain() override { return lease_.wait_until_certain(); }
  bool awaits_recovery() const override { return lease_.awaits_recovery(); }
  std::uint64_t memory_bytes() const override;
  Task<void> leave() override;
  Peers* peers() override { return peers_; }
  void set_peers(Peers* peers) { peers_ = peers; }
  /// See Peers::holders().
  Task<NodeSet> holders(GlockName name, GlockMode mode);
  /// Tells the client.
  void wait_no_more();

  // Upgrades (node_handover.h).

  /// While paused, callbacks are kept back.
  void set_paused(bool paused);
  /// True if no lock is changing.
  bool is_idle() const { return changes_ == 0 && tending_.running() == 0; }
  std::vector<SavedGlock> save(const std::function<bool(GlockName)>& stays_held) const;
  /// After LockManager::restore(). The client's first request for each of these glocks gets the inherited lock. Their
  /// callbacks are kept back until end_inheritance(), and all other glocks are released.
  void inherit(const std::vector<SavedGlock>& glocks);
  void end_inheritance();

  /// Locks of single glocks that the node has, or is about to have.
  std::size_t size() const { return locks_.size(); }

 private:
  struct Held;
  struct Family;
  Task<LockAnswer> change_held(GlockName name, GlockMode held, GlockMode wanted, LockHow how, LockValue value);
  Task<LockAnswer> change_inherited(GlockName name, GlockMode wanted, LockHow how);
  Family& family_of(GlockName name);
  void tell_client(GlockName name, GlockMode wanted);
  void tell_kept_back();
  Task<LockAnswer> change_in_family(GlockName name, GlockMode held, GlockMode wanted, LockHow how);
  Task<LockAnswer> change_lock(GlockName name, GlockMode held, GlockMode wanted, LockHow how, LockValue value);
  Held& lock_of(GlockName name);
  LockOutcome outcome_of(const dlm::ResourceName& name, const Error& error) const;
  Task<void> give_up(dlm::Lock& lock);

  /// Has tend() do what is due.
  void attend(Family& family);
  Task<void> tend(Family& family);
  Task<Result<>> enter(Family& family);
  Task<Result<>> make_way(Family& family);
  Task<bool> lie_down(Family& family);
  Task<Result<>> promote(Family& family);
  Task<void> drop_own_lock(GlockName name, GlockMode mode);
  Task<void> claim(GlockName name, GlockMode mode, Result<>& outcome);

  Executor& executor_;
  dlm::LockManager& manager_;
  Lease& lease_;
  Logger log_;
  LockClient* client_ = nullptr;
  Peers* peers_ = nullptr;
  std::unordered_map<std::uint64_t, std::unique_ptr<Family>> families_;  ///< by the first block's number / 256
  std::map<GlockName, std::unique_ptr<Held>> locks_;
  bool leaving_ = false;
  bool paused_ = false;
  std::size_t changes_ = 0;  ///< under way
  /// The glocks of the process before an upgrade. The mode is unlocked once the client has asked for the glock.
  std::map<GlockName, GlockMode> inherited_;
  std::vector<std::pair<GlockName, GlockMode>> kept_back_;
  Scope tending_;
};

}  // namespace corral
