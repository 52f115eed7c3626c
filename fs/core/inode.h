/// Inodes in memory: one Inode per block address that the kernel, an open file or a running operation knows.
///
/// What the kernel knows from an earlier life of a clustered mount rests, too, until it is used: the inode may have
/// been freed meanwhile, and its block used anew, so it is looked at first (KernelInodes::find).
///
/// An Inode holds no attributes: they are the dinode's, read under the inode's glock through LockedInode. What it does
/// hold cannot be derived from the disk: references, dirty file data, the allocator's window.
///
/// The kernel alone decides how many inodes it knows. Where they take more than half of what metadata may take, those
/// that were not used for longest rest: only their numbers and the kernel's references are kept, until they are used
/// again. On a cluster mount they cannot rest, because their iopen glocks keep other nodes from freeing them. There the
/// kernel is asked to evict them.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include <boost/intrusive/list.hpp>
#include <boost/smart_ptr/intrusive_ptr.hpp>

#include "base/ondisk/layout.h"
#include "base/result.h"
#include "base/strong.h"
#include "fs/core/locks/glock.h"
#include "fs/core/space/allocation_window.h"
#include "fs/core/volume.h"
#include "journal/journal.h"

namespace corral {

class Inode;
class InodeTable;
class DirtyData;
class LeavesAhead;
class LookupAhead;
class SharedTail;
void intrusive_ptr_add_ref(Inode* inode);
void intrusive_ptr_release(Inode* inode);
using InodeRef = boost::intrusive_ptr<Inode>;

class Inode : public boost::intrusive::list_base_hook<boost::intrusive::link_mode<boost::intrusive::auto_unlink>> {
 public:
  ~Inode();
  BlockNo address() const { return address_; }
  /// Number that tells this inode from earlier ones at the same address.
  std::uint64_t formal_number() const { return formal_number_; }
  Glock& glock() { return *glock_; }
  const Glock& glock() const { return *glock_; }
  /// When its dinode was last read.
  bool is_directory() const { return is_directory_; }

  /// References of the kernel (FUSE lookups minus forgets) and of open files.
  std::uint64_t lookups = 0;
  std::uint32_t opens = 0;
  /// Whether one of those, or an InodeHold, exists. An unlinked inode is freed when none does.
  bool is_referenced() const { return lookups != 0 || opens != 0 || holds_ != 0; }
  /// Open files that may write. While there are any on a clustered mount, what is read for the kernel's page cache is
  /// read under the exclusive glock (FileOperations::open).
  std::uint32_t writers = 0;
  /// Set by the operation that took the last link away, or when an inode that is referred to is found without links
  /// (another node took the last one). The inode's blocks are freed when it has no references any more.
  bool unlinked = false;
  /// Another node tried to free the inode while this one had it in memory: to be looked at after the last reference.
  bool free_wanted = false;
  bool seen_stamped = false;  ///< when its dinode was last read
  std::uint64_t stamp = 0;    ///< this node's, while the file is open; 0: none (fs/core/file_stamps.h)
  /// For FileData::note_stamp().
  boost::intrusive::list_member_hook<boost::intrusive::link_mode<boost::intrusive::auto_unlink>> among_stamped;
  /// On clustered mounts, the inode's iopen glock, shared from the first reference on (InodeTable::pin) for as long as
  /// the inode is in memory: no other node frees the inode meanwhile.
  GlockHolder iopen;
  /// The directory and name by which this node has last found it, for reports. Another node may have renamed it since.
  /// A system file has a name without a directory.
  BlockNo found_in{};
  const std::string& found_as() const { return found_as_; }
  void set_found(BlockNo directory, std::string_view name);
  /// True if the inode was found under this name, and later under another. Rarely it is true for other names too.
  bool has_left_name(BlockNo directory, std::string_view name) const;
  AllocationWindow window;
  std::unique_ptr<LookupAhead> lookup_ahead;  ///< of a directory in which names were looked up
  std::unique_ptr<LeavesAhead> leaves_ahead;  ///< of a hashed directory on a cluster mount
  /// File data written but not yet on the disk; made on the first write. Owned here, defined in fs/core/data/file_data.
  std::shared_ptr<DirtyData> dirty;
  std::unique_ptr<SharedTail> tail;  ///< of a file that this cluster node has appended to
  /// Bytes of the file that a direct transfer is moving (fs/core/data/file_direct.h).
  struct Claim : boost::intrusive::list_base_hook<boost::intrusive::link_mode<boost::intrusive::auto_unlink>> {
    std::uint64_t begin;
    std::uint64_t end;
    bool writes;
  };
  boost::intrusive::list<Claim, boost::intrusive::constant_time_size<false>> claims;

 private:
  friend class InodeHold;
  friend class InodeTable;
  friend class LockedInode;
  friend void intrusive_ptr_add_ref(Inode* inode);
  friend void intrusive_ptr_release(Inode* inode);
  Inode(InodeTable& table, BlockNo address, std::uint64_t formal_number, GlockRef glock);
  /// True if the kernel may evict it at any time.
  bool is_only_cached() const;

  InodeTable& table_;
  BlockNo address_;
  std::uint64_t formal_number_;
  GlockRef glock_;
  std::string found_as_;
  std::uint64_t name_hash_ = 0;     ///< of the last name, even if `found_as_` was dropped to save memory
  std::uint64_t former_names_ = 0;  ///< a Bloom filter of the earlier ones
  std::uint32_t references_ = 0;
  std::uint32_t holds_ = 0;
  bool is_directory_ = false;  ///< when its dinode was last read
};

/// Keeps an inode from being freed, so that its block number means the same file after a wait. An InodeRef keeps only
/// the object in memory. On a cluster mount the object's iopen glock keeps the other nodes from freeing the inode.
class InodeHold {
 public:
  InodeHold() = default;
  /// The inode must be referenced, locked or pinned. InodeTable::hold() checks that.
  explicit InodeHold(InodeRef inode) : inode_(std::move(inode)), formal_number_(inode_->formal_number()) {
    ++inode_->holds_;
  }
  InodeHold(InodeHold&& other) noexcept = default;
  InodeHold& operator=(InodeHold&& other) noexcept {
    std::swap(inode_, other.inode_);
    std::swap(formal_number_, other.formal_number_);
    return *this;
  }
  ~InodeHold();

  const InodeRef& reference() const { return inode_; }
  BlockNo address() const { return inode_->address(); }
  /// An inode of an earlier incarnation has no iopen glock at first, and may turn out to be gone.
  bool is_replaced() const { return inode_->formal_number() != formal_number_; }

 private:
  InodeRef inode_;
  std::uint64_t formal_number_ = 0;
};

/// An inode whose glock is held and whose dinode block is in memory. Movable; releases the glock when destroyed.
class [[nodiscard]] LockedInode {
 public:
  LockedInode() = default;
  LockedInode(InodeRef inode, GlockHolder holder, BlockRef block)
      : inode_(std::move(inode)), holder_(std::move(holder)), block_(std::move(block)) {}

  bool held() const { return inode_ != nullptr; }
  Inode& inode() const { return *inode_; }
  const InodeRef& reference() const { return inode_; }
  BlockNo address() const { return inode_->address(); }
  BlockOwner& owner() const { return inode_->glock().blocks(); }
  GlockMode mode() const { return holder_.mode(); }
  Block& block() const { return *block_; }
  /// The whole dinode block.
  std::span<const std::byte> bytes() const { return block_->bytes(); }
  const ondisk::Dinode& dinode() const { return block_->as<ondisk::Dinode>(); }
  /// For changing; needs the glock exclusive. Valid until the next co_await.
  ondisk::Dinode& modify(Transaction& transaction) const;
  /// The same where only times change: fdatasync(2) does without them. Deferred is enough for that.
  ondisk::Dinode& modify_times(Transaction& transaction) const {
    CHECK_INVARIANT(holder_.mode() != GlockMode::shared);
    return ondisk::view<ondisk::Dinode>(transaction.modify_times(*block_));
  }
  /// This node changes the file, and so keeps its glocks and those of the directories above it (idle_glocks.h).
  void note_work() const;
  void keep_data_version() { holder_.keep_data_version(); }
  void release() { *this = LockedInode(); }
  /// The holder makes its changes durable before it returns, so they never count as unsynced
  /// (fs/core/unsynced_inodes.h).
  void set_synchronous(bool synchronous) { synchronous_ = synchronous; }
  bool is_synchronous() const { return synchronous_; }
  /// After modify(): the transaction gives the inode this name, or takes its last one.
  void note_named(BlockNo directory, std::string_view name) const;
  void note_deleted() const;

  std::uint32_t mode_bits() const { return dinode().mode; }
  bool is_directory() const;
  bool is_regular() const;
  bool is_symlink() const;
  bool is_stuffed() const { return dinode().height == 0; }
  bool is_hashed_directory() const { return (dinode().flags & ondisk::kDinodeHashedDirectory) != 0; }
  bool is_journaled_data() const { return (dinode().flags & ondisk::kDinodeJournaledData) != 0; }
  std::uint64_t size_bytes() const { return dinode().size; }

 private:
  InodeRef inode_;
  GlockHolder holder_;
  BlockRef block_;
  bool synchronous_ = false;
};

/// An inode as the kernel knows it.
struct KnownInode {
  std::uint64_t formal_number;
  std::uint64_t lookups;  ///< references, never 0
};
/// All that the kernel knows of a mount. It survives the mount's lives.
using KnownInodes = std::map<BlockNo, KnownInode>;

class InodeTable {
 public:
  explicit InodeTable(Volume& volume) : volume_(volume) {}
  ~InodeTable();
  /// The inode object for an identity read from a dirent, the superblock or a file handle; does not read the dinode.
  /// ESTALE if an inode with another formal number is in use at that address.
  Result<InodeRef> get(BlockNo address, std::uint64_t formal_number);
  /// Null if this node does not know the inode. Wakes it if it rests.
  InodeRef find(BlockNo address);
  /// Call this before the first wait. Fails with ESTALE unless the inode is referenced.
  Result<InodeHold> hold(BlockNo address);
  /// Called when the last hold ends of an inode that may have to be freed.
  std::function<void(InodeRef inode)> on_unheld;
  /// For reports: null if the inode is unknown or rests. This does not count as a use.
  const Inode* peek(BlockNo address) const;
  void for_each(const std::function<void(const Inode&)>& visit) const;
  /// Takes the glock and reads the dinode. ESTALE if the block holds another inode (formal number) or none; a damaged
  /// dinode gives a corrupt error.
  Task<Result<LockedInode>> lock(InodeRef inode, GlockMode mode);
  /// The same for a caller that has the glock already.
  Task<Result<LockedInode>> read(InodeRef inode, GlockHolder holder);
  /// Awaited before an inode with a project ID is returned locked, until the project file is open (fs/core/projects.h).
  std::function<Task<Result<>>()> on_project_seen;
  /// What the kernel refers to, the root excepted.
  KnownInodes known(BlockNo root) const;
  /// The kernel refers to these from an earlier life.
  void remember(const KnownInodes& known);
  /// Called when such an inode turns out to be gone, and its block holds another one. The callee takes over the
  /// kernel's references. Without a callee they count for the new inode.
  std::function<void(BlockNo address, std::uint64_t lookups)> on_replaced;
  /// True if no other node can have freed the inode since the kernel or this node came to refer to it.
  bool is_certain(const Inode& inode) const { return !volume_.glocks.clustered() || inode.iopen.held(); }
  /// Before a reference is counted: no other node frees the inode from now on. The inode's glock is held by the caller.
  Task<Result<>> pin(InodeRef inode);
  /// The glock of an inode in the making, had before its transaction begins.
  struct NewPlace {
    GlockHolder glock;
    GlockHolder iopen;
  };
  /// For a block set aside to become a dinode: its glock, exclusive. Empty if a holder, here or on another node, still
  /// has it for what the block was before: the caller waits for that only while it holds no resource group. `held`: the
  /// glock of some inode, exclusive, that the caller has waited for: used if it is this one, else let go.
  Task<Result<std::optional<NewPlace>>> claim(BlockNo address, GlockHolder held);
  /// For an inode just allocated there: makes an empty dinode block, to be filled in the transaction.
  Result<LockedInode> make(NewPlace place, std::uint64_t formal_number);
  std::size_t size() const { return inodes_.size(); }
  std::size_t resting() const { return resting_.size(); }
  /// size() beyond which inodes rest.
  std::size_t most_awake() const;
  /// Every inode with dirty data (for syncfs and memory pressure), in order of address.
  std::vector<InodeRef> dirty_inodes();
  /// Every inode that this node may have to free: known to have no links, or wanted free by another node. By address.
  std::vector<InodeRef> unlinked_inodes();
  /// These three do not count as a use. An inode is in use if more than the kernel's cache refers to it.
  bool is_in_use(BlockNo address) const;
  bool is_pinned(BlockNo address) const;
  /// If that is an unused directory, other nodes may free it from now on. It is verified at its next use.
  void unpin_directory(BlockNo address);
  /// No inode has references any more: other nodes may free them.
  void unpin_all();
  /// The inode was freed, or the mount ends: nothing keeps it in the table but references.
  void discard(Inode& inode);
  /// The mount has ended: forgets every inode; none may be referenced any more.
  void discard_all();

 private:
  friend class Inode;
  friend class LockedInode;
  friend void intrusive_ptr_add_ref(Inode* inode);
  friend void intrusive_ptr_release(Inode* inode);
  Inode& add(BlockNo address, std::uint64_t formal_number);
  template <class Predicate>
  std::vector<InodeRef> select(Predicate wanted);
  void note_unused(Inode& inode);
  void rest(Inode& inode);
  void take_out_of_unused(Inode& inode);
  void request_eviction(Inode& inode);
  /// What inodes take of the memory that was given to the mount, the cache of blocks does without.
  void share_memory();
  std::uint64_t memory_bytes() const;
  Task<Result<GlockHolder>> hold_iopen(BlockNo address);

  Volume& volume_;
  std::uint64_t name_bytes_ = 0;  ///< of all Inode::found_as()
  std::unordered_map<BlockNo, std::unique_ptr<Inode>> inodes_;
  std::unordered_map<BlockNo, KnownInode> resting_;  ///< none of them is in inodes_
  /// Those that only the kernel refers to, least recently used first.
  boost::intrusive::list<Inode, boost::intrusive::constant_time_size<false>> unused_;
  std::size_t unused_count_ = 0;
  bool evicting_ = false;            ///< within request_eviction()
  std::uint64_t peak_bytes_ = 0;     ///< of memory_bytes(), since free memory was last returned
  std::uint64_t counted_bytes_ = 0;  ///< of memory_bytes(), what the cache of blocks does without
};

}  // namespace corral
