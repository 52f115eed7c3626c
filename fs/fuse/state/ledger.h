/// Records in shared memory what a successor must know if this process crashes (mount option oncrash=restart): the
/// inodes that the kernel refers to, the open files, the file locks, the dentry leases, and the calls into the kernel
/// that have not returned. docs/internals/SPEC.md has the records.
///
/// A record is written before the reply that it describes. After a crash the kernel may therefore have less than the
/// ledger says, but never more. A ledger without a table records nothing.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/clock.h"
#include "base/memory/shared_table.h"
#include "base/strong.h"
#include "fs/core/locks/file_locks.h"

namespace corral {

struct SavedFront;

class Ledger {
 public:
  /// With more ranges on a file only their owners are recorded, and the file does not survive a crash.
  static constexpr std::size_t kMostRanges = 64;

  void use(SharedTable table);
  bool is_kept() const { return table_.has_value(); }
  int descriptor() const { return table_ ? table_->descriptor() : -1; }

  /// A reply names the inode. The kernel has this many references to it afterwards.
  void note_entry(BlockNo inode, std::uint64_t formal_number, std::uint64_t lookups, std::uint32_t mode);
  void note_lookups(BlockNo inode, std::uint64_t lookups);
  void note_voided(BlockNo inode, std::uint32_t times);

  struct OpenFile {
    BlockNo inode;
    std::uint64_t handle = 0;
    std::uint32_t flags = 0;
    std::uint32_t opener = 0;
    std::uint64_t formal_number = 0;
    std::uint64_t stamp = 0;
    WallTime changed_at;
  };
  void note_opened(const OpenFile& file);
  /// A directory's handle that uses the kernel's cache of its listing.
  void note_listing(BlockNo directory, std::uint64_t handle);
  void note_closed(BlockNo inode, std::uint64_t handle);
  /// A new incarnation serves. The handles of the earlier one are lost, unless `survives` says otherwise.
  void drop_lost_handles(const std::function<bool(BlockNo inode, std::uint64_t handle)>& survives);

  /// `held` is all locks on the file after `change`. It is empty if there are more than kMostRanges.
  void note_locks(BlockNo inode, const FileLock& change, const std::optional<std::vector<FileLock>>& held);
  void note_lock_owner(BlockNo inode, std::uint64_t handle, std::uint64_t owner, bool present);

  /// The thread gets a reply that concerns this dentry lease, and may apply it at any later time.
  void note_lease(std::uint64_t thread, BlockNo directory, std::string_view name, BlockNo inode);
  /// The kernel may have a dentry with a lease. Returns a number that no thread has, for drop_leases().
  std::uint64_t note_lasting_lease(BlockNo directory, std::string_view name, BlockNo inode);
  /// The thread has applied its replies, or the lasting lease has ended.
  void drop_leases(std::uint64_t thread);
  /// Drops the lasting leases of earlier processes, once this one has noted them again.
  void drop_inherited_leases();

  /// A helper thread begins or ends a call into the kernel about this inode.
  void note_call(BlockNo inode, bool begins);
  /// Whether the process before this one had such a call. It cannot exit while that call is blocked.
  bool had_call(BlockNo inode) const { return inherited_calls_.contains(inode); }
  bool had_any_call() const { return !inherited_calls_.empty(); }
  /// That process has exited.
  void drop_inherited_calls();

  /// The state after a crash. `restarts` counts the crashes so far, and keeps the handles of all processes apart.
  SavedFront read(BlockNo root, std::uint64_t restarts) const;

 private:
  void change_inode(BlockNo inode, std::size_t word, std::uint64_t value);
  std::string read_name(SharedTable::Key lease, std::size_t length) const;

  std::optional<SharedTable> table_;
  std::unordered_map<std::uint64_t, std::uint64_t> lease_records_;  ///< by thread, one more than its highest index
  std::uint64_t last_lasting_lease_ = 0;
  std::vector<std::uint64_t> inherited_leases_;
  std::set<SharedTable::Key> locks_;  ///< in order, to find those of a file or an owner
  std::multiset<BlockNo> calls_;
  std::set<BlockNo> inherited_calls_;
};

}  // namespace corral
