/// The dentries that the kernel may use without asking, on a cluster mount.
///
/// Only existing directories get leases. Every other name costs a LOOKUP at each use, and never has to be invalidated.
///
/// The kernel invalidates a dentry only under its directory's lock (fuse_reverse_inval_entry()), which a thread may
/// hold while it waits for the glock. But before the kernel uses any dentry it checks the search permission of the
/// directory, and sends a GETATTR if the directory's attributes were invalidated (may_lookup(), fuse_permission()).
/// Invalidating attributes never blocks. So the glock is demoted at once and the directory is *in doubt*. The next
/// GETATTR waits until the leased names have been compared with the directory and those that changed are invalidated. A
/// dentry that is still true is never invalidated, because that would detach what is mounted on it.
///
/// That GETATTR may itself come from under the directory's lock. It needs no invalidation if its thread is seen to
/// check the permission for a change (KernelControl::checks_to_change()). Otherwise it waits until the leases of the
/// changed names have expired. A lease starts when its thread applies the reply, which that thread's next request
/// proves, or its being seen elsewhere (KernelControl::find_elsewhere()).
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <unordered_set>

#include <boost/container/small_vector.hpp>

#include "fs/fuse/cache/cache_context.h"

namespace corral {

class DentryLeases {
 public:
  /// The kernel counts in jiffies and rounds up.
  static constexpr Duration kLongestLease = std::chrono::milliseconds(2050);

  explicit DentryLeases(CacheContext& context);
  void save(SavedFront& saved) const;
  void restore(const SavedFront& saved);

  /// Returns the dentry timeout in seconds for a reply to `thread`. It is called without suspending after the name was
  /// read or made.
  std::uint64_t grant(BlockNo directory, std::string_view name, const Attributes& found, std::uint32_t thread);
  /// The thread has sent a synchronous request, so it has applied its earlier replies.
  void heard_from(std::uint32_t thread);
  /// This node has removed the name.
  void removed(BlockNo directory, std::string_view name) { take(directory, name); }
  /// This node has renamed it. The kernel keeps the dentry, with its timeout, under the new name (d_move()).
  void moved(BlockNo from, const std::string& old_name, BlockNo to, const std::string& new_name, bool exchange);
  /// The kernel's objects of these inodes are obsolete, so their dentries count as changed.
  void revoke(const std::function<bool(BlockNo)>& is_obsolete);

  /// Other nodes may change the directory.
  void doubt(BlockNo directory);
  void doubt_all();
  bool in_doubt(BlockNo directory) const;
  /// For speed only: another node has just changed the directory, so caching its names would not pay.
  bool is_contended(BlockNo directory) const;
  /// Returns when the thread can use no dentry of the directory that was outdated before the call. Fails with ESTALE,
  /// on which the kernel repeats the path walk, if that cannot be proved.
  Task<Result<>> confirm(BlockNo directory, std::uint32_t thread);

 private:
  /// No inode has this number.
  static constexpr BlockNo kObsolete{~std::uint64_t{0}};

  /// A reply that its thread may not have applied yet.
  struct Reply {
    std::uint32_t thread;
    std::uint64_t number;
    Time prepared;
  };
  struct Lease {
    BlockNo inode;             ///< 0 for a negative dentry, which an upgrade from release 0.2.0 may bring
    std::uint64_t number = 0;  ///< of the last reply
    Time until{};              ///< for the replies that are known to be applied
    boost::container::small_vector<Reply, 1> unapplied;
  };
  using Names = std::map<std::string, Lease, std::less<>>;
  struct Directory {
    Names names;
    std::uint64_t doubt = 0;  ///< the number of the last doubt, or 0
  };

  Task<Result<Directory>> find_changed(BlockNo directory);
  Task<void> invalidate(BlockNo directory, Directory changed, std::shared_ptr<Event> done);
  Names::node_type take(BlockNo directory, std::string_view name);
  void put(BlockNo directory, const std::string& name, Lease lease);
  void start_applied(Lease& lease) const;
  Task<void> look_for_threads();
  Task<void> watch_threads();
  void forget_expired(Time now);

  CacheContext& context_;
  std::unordered_map<BlockNo, Directory> directories_;
  std::unordered_map<std::uint32_t, Reply> applying_;  ///< by thread, the reply after which it sent no request
  std::unordered_set<std::uint64_t> applied_late_;     ///< since the last sweep: replies that were not proved promptly
  std::unordered_map<BlockNo, Time> contended_until_;
  const std::size_t most_;
  std::size_t count_ = 0;  ///< at least the number of leases
  std::uint64_t numbers_ = 0;
  Time next_sweep_{};
  Scope watch_;
};

}  // namespace corral
