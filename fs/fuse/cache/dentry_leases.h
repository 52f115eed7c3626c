/// The dentries that the kernel may use without asking, on a cluster mount. "Dentries" in docs/internals/COHERENCE.md
/// has the protocol, and docs/model/dentries.pml its model.
///
/// A lease has no timeout. It lasts while this node holds the glock of the inode that it names, because another node
/// needs that glock to remove or rename the name, or to change the owner.
///
/// The kernel has no way to end a lease without waiting. But before it uses any dentry it checks the search permission
/// of the directory, and sends a GETATTR if the directory's attributes are invalid (may_lookup(), fuse_permission()).
/// That request is the *gate*. A demotion only *revokes* the lease and invalidates those attributes, which never
/// blocks. The gate then stays closed until the revoked leases have ended (dentry_gate.cpp).
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "fs/fuse/cache/applied_replies.h"
#include "fs/fuse/state/known_to_kernel.h"

namespace corral {

class KernelCaches;

class DentryLeases {
 public:
  struct Name {
    BlockNo directory;
    std::string_view name;
  };

  DentryLeases(KernelCaches& caches, CacheContext& context);
  void save(SavedFront& saved) const;
  void restore(const SavedFront& saved);

  /// Whether the reply to this thread's LOOKUP gives a lease. Call this without suspending after the inode was read.
  bool grant(Name name, const Attributes& found, std::uint32_t thread);
  void heard_from(std::uint32_t thread) { replies_.heard_from(thread); }
  /// The request has removed or replaced these names. Their dentries stay until its thread has applied the reply.
  void removed(const fuse_in_header& request, std::initializer_list<Name> names);
  /// After removed(). The kernel keeps a dentry, with its lease, under the new name (d_move()).
  Task<void> moved(std::uint32_t thread, Name from, Name to, bool exchange);
  /// The request gets an error, so the kernel keeps the dentries of this directory even if the names are gone.
  void failed(BlockNo directory, std::uint64_t request);

  /// Other nodes are about to see the inode, or with `may_change` to change it.
  void before_demotion(BlockNo inode, bool may_change);
  void revoke_all();
  /// The kernel has evicted the inode, and with it the dentries that name it or lie in it.
  void forget(BlockNo inode);

  /// Whether the next walk through the directory must call pass_gate().
  bool is_closed(BlockNo directory) const;
  /// For a reply to GETATTR. It closes the gate before other nodes can take the locks of a crashed or paused process.
  Duration attribute_timeout(BlockNo directory) const;
  /// Returns when the leases that were revoked before the call have ended. If that needs the directory's lock, which
  /// the thread may hold, it fails with ESTALE after a while. The kernel then releases the lock and repeats the call.
  Task<Result<>> pass_gate(BlockNo directory, std::uint32_t thread);
  /// KernelControl::revalidate() has sent a LOOKUP. Returns the inode for a reply that ends the lease, if one is due.
  std::optional<BlockNo> note_own_lookup(Name name, KernelControl::Origin origin);

  /// Ends all leases, and grants none until resume(). Fails if a lease is still in use.
  Task<Result<>> suspend();
  void resume() { is_suspended_ = false; }

 private:
  using Reply = AppliedReplies::Reply;
  enum class State : std::uint8_t {
    valid,    ///< the node holds the inode's glock
    revoked,  ///< the kernel may still use the dentry, and the gate is closed
    ended,
  };
  struct Lease {
    BlockNo directory;
    std::string name;
    BlockNo inode;
    std::uint32_t generation = 0;
    std::optional<Permissions> permissions{};  ///< those that the kernel is known to have had
    std::vector<Reply> replies{};              ///< each may set the dentry's timeout, or bring the dentry here
    std::uint64_t record = 0;                  ///< in the ledger
    std::uint32_t renewals = 0;
    State state = State::valid;
  };
  using LeaseRef = std::shared_ptr<Lease>;
  /// The last change of a directory's leased names. The kernel's lock admits only one at a time.
  struct Removal {
    std::uint64_t request = 0;
    Reply reply{};
    std::vector<LeaseRef> leases{};
  };
  /// A call of KernelControl::revalidate().
  struct Walk {
    BlockNo inode;
    bool has_asked = false;  ///< it has sent a LOOKUP, after which the dentry has no lease
  };
  struct Directory {
    Directory(Executor& executor, BlockNo the_address) : address(the_address), changed(executor) {}
    const BlockNo address;
    std::multimap<std::string_view, LeaseRef> leases;  ///< a replaced name has two for a while
    Removal removal;
    std::uint64_t revocations = 0;
    std::uint64_t settled = 0;  ///< the gate is open if this equals `revocations`
    bool is_settling = false;
    bool is_notifying = false;  ///< expire_together() runs
    std::map<std::string, Walk, std::less<>> walks;
    std::optional<Time> awaits_lock_since;
    std::set<std::uint32_t> refused;  ///< the threads that have got ESTALE in this round
    Signal changed;
  };
  using DirectoryRef = std::shared_ptr<Directory>;
  using Descriptors = std::shared_ptr<std::unique_ptr<KernelControl::Descriptors>>;

  Directory* find(BlockNo directory) const;
  std::vector<LeaseRef> leases_of(Name name) const;
  std::vector<LeaseRef> leases_of(BlockNo inode) const;
  LeaseRef find_or_add(Name name, BlockNo inode);
  void expect(Lease& lease, Reply reply);
  void inherit(Lease& heir, const Lease& from);
  bool has_unapplied_replies(Lease& lease) const;
  void drop_applied_removal(Directory& directory);
  void revoke(Lease& lease);
  void end(LeaseRef lease);

  bool is_due(Directory& directory, const Lease& lease);
  Task<void> settle(DirectoryRef directory);
  Task<void> try_to_expire_together(DirectoryRef directory, std::vector<LeaseRef> leases);
  Task<void> expire_together(DirectoryRef directory, std::vector<LeaseRef> leases);
  Task<void> settle_one(DirectoryRef directory, LeaseRef lease, Descriptors descriptors);
  Task<void> expire(DirectoryRef directory, LeaseRef lease, Descriptors descriptors);
  Task<void> try_to_expire(DirectoryRef directory, LeaseRef lease, Descriptors descriptors);
  Task<Result<bool>> renew(LeaseRef lease);
  Task<void> invalidate(DirectoryRef directory, LeaseRef lease);

  KernelCaches& caches_;
  CacheContext& context_;
  AppliedReplies replies_;
  std::unordered_map<BlockNo, DirectoryRef> directories_;
  std::unordered_multimap<BlockNo, LeaseRef> by_inode_;
  bool is_suspended_ = false;
};

}  // namespace corral
