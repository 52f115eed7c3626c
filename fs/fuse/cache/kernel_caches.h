/// Everything that the kernel caches of a mount, and what keeps it true. docs/internals/COHERENCE.md describes the
/// protocol.
///
/// | the kernel caches | valid while | see |
/// |---|---|---|
/// | attributes | the node holds the inode glock | tell() |
/// | i_nlink | the same; the kernel also counts removals itself | link_counts.h |
/// | dentries | the node holds the glock of the inode that they name | dentry_leases.h |
/// | listings | the node holds the directory's glock | listings.h |
/// | pages | the node holds the data glock | cached_file.h, page_cache.h |
/// | i_size of an open file | always: other nodes push their changes | size_sync.h, shrinks.h |
///
/// On a single-node mount everything stays valid for good.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <unordered_map>

#include "fs/fuse/cache/cached_file.h"
#include "fs/fuse/cache/dentry_leases.h"
#include "fs/fuse/cache/link_counts.h"
#include "fs/fuse/cache/listings.h"
#include "fs/fuse/cache/shrinks.h"

namespace corral {

class KernelCaches final : public PeerListener {
 public:
  /// The arguments outlive this object, except for the filesystem, which lasts until stop() or detach() has returned.
  KernelCaches(Executor& executor, Channel& channel, KernelControl& control, KernelReferences& references,
               Ledger& ledger, Filesystem* filesystem, const VolumeFacts& volume);
  KernelCaches(const KernelCaches&) = delete;
  KernelCaches& operator=(const KernelCaches&) = delete;
  ~KernelCaches() override;

  CacheContext& context() { return context_; }
  const CacheContext& context() const { return context_; }
  /// Null if the kernel was told nothing of the inode.
  KnownToKernel* find(BlockNo inode) const;
  /// False if the kernel was told nothing of the inode.
  bool is_directory(BlockNo inode) const;
  /// For speed only: another node has just changed the directory, so caching its listing would not pay.
  bool is_contended(BlockNo directory) const;
  bool shared() const { return context_.shared; }
  bool tracks_files() const { return context_.tracks_files; }
  DentryLeases& leases() { return leases_; }
  LinkCounts& links() { return links_; }
  Listings& listings() { return listings_; }
  Shrinks& shrinks() { return shrinks_; }

  /// The mount has ended, or the node has lost its locks: waits for the kernel and for other nodes end.
  void cut_off();
  /// After cut_off(). Returns when no background work uses the filesystem.
  Task<void> stop();
  /// Closes what the open files keep open on the server's own mount.
  Task<void> close_descriptors();
  /// stop(), before another incarnation. No file counts as open afterwards.
  Task<void> detach();
  void attach(Filesystem& filesystem);
  /// Invalidates everything, for a node whose lease has run out. Attributes go first, because that never blocks.
  Task<void> drop_all();
  bool is_dropping_all() const { return dropping_all_ != 0; }
  /// True if no call into the kernel is in flight, apart from those of running requests.
  bool is_idle() const { return !context_.has_work() && demotions_ == 0; }
  void save(SavedFront& saved) const;
  void restore(const SavedFront& saved);
  std::vector<BlockNo> open_files() const;

  /// The file's state, which exists for as long as a handle or a caller refers to it.
  std::shared_ptr<CachedFile> file(BlockNo inode);
  /// file() for a regular file on a mount that tracks files, else null.
  std::shared_ptr<CachedFile> tracked_file(BlockNo inode);
  /// Null if the file is neither open nor being worked on.
  std::shared_ptr<CachedFile> active_file(BlockNo inode) const;
  /// Counts a handle in HandleCounts::all.
  std::shared_ptr<CachedFile> add_handle(BlockNo inode);
  void remove_handle(CachedFile& file);
  /// The kernel refers to the inode no more.
  void forget(BlockNo inode);
  /// Before the reply to an UNLINK or RENAME. See LinkCounts::removed().
  Task<void> name_removed(NameOperations::Survivor survivor);
  /// Has the kernel evict the inode if it is unused, because another node wants to free it.
  void prune(BlockNo inode);

  /// Whether a reply to GETATTR or LOOKUP with these attributes should wait for prepare().
  bool needs_preparing(const Attributes& attributes) const;
  /// Tries to bring i_size to the file's size, and returns the attributes read afterwards. `may_hold_inode_lock` is set
  /// for a GETATTR with a handle, which may come from lseek(2).
  Task<Result<Attributes>> prepare(Attributes attributes, bool may_hold_inode_lock);
  /// Returns the attribute timeout in seconds for such a reply, which is sent without suspending after the attributes
  /// were read. It makes sure that the reply does not change i_size. `i_size` is from SizeSync::look().
  std::uint64_t tell(Attributes& attributes, std::optional<std::uint64_t> i_size = {});
  /// A moment at which attributes were read.
  using Stamp = std::uint64_t;
  Stamp now() const { return context_.filesystem->glocks().invalidations(); }
  /// The same for a reply that the kernel applies even after an invalidation: SETATTR, LINK, and those that create.
  std::uint64_t tell_unconditionally(const Attributes& attributes, Stamp read_at);
  /// Before tell_unconditionally(), for an inode that the kernel does not know yet.
  void note_created(const Attributes& attributes, BlockNo directory);
  bool is_known(BlockNo inode) const { return known_.contains(inode); }
  /// The dentry timeout in seconds for every reply but that to a LOOKUP which has found an inode.
  std::uint64_t name_timeout() const;
  /// The same for that LOOKUP. See DentryLeases::grant().
  std::uint64_t tell_name(DentryLeases::Name name, const Attributes& found, std::uint32_t thread);
  /// The kernel is told the value of an extended attribute. It caches ACLs until their inode's attributes are
  /// invalidated, even if those are invalid now.
  void tell_xattr(BlockNo inode);

  void noticed(NodeSet sender, const FileNotice& notice, Acknowledge acknowledge) override;
  void notices_missed(NodeSet gone) override;

 private:
  void listen(bool listening);
  Task<void> repeat_prunes();
  bool evict_idle(BlockNo inode);
  bool tell_size(Attributes& attributes, std::optional<std::uint64_t> i_size);
  std::uint64_t timeout(BlockNo inode);
  /// If the lookup count is not exact, the kernel may instantiate the inode from an outdated reply at any time.
  void lose_size_after_crash(BlockNo inode);
  Task<void> count_demotion(Glock& glock, GlockMode to);
  Task<void> before_demotion(Glock& glock, GlockMode to);
  Task<void> invalidate_attributes(BlockNo inode, Glock* demoting = nullptr);
  static Task<void> act_on(std::shared_ptr<CachedFile> file, NodeSet sender, FileNotice notice,
                           Acknowledge acknowledge);

  CacheContext context_;
  DentryLeases leases_;
  LinkCounts links_;
  Listings listings_;
  Shrinks shrinks_;
  std::unordered_map<BlockNo, std::shared_ptr<KnownToKernel>> known_;
  std::map<BlockNo, std::shared_ptr<CachedFile>> open_;
  std::optional<Time> evicted_all_at_;
  std::uint32_t dropping_all_ = 0;
  std::uint32_t demotions_ = 0;  ///< calls of before_demotion() that have not returned
  struct Repetition {
    Time due;
    Duration pause;
  };
  std::map<BlockNo, Repetition> pruned_;  ///< deleted inodes that the kernel has not forgotten yet
  Scope repeating_{context_.executor};
};

}  // namespace corral
