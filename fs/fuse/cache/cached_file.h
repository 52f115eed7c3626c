/// One regular file while it is open or being worked on: its handles, and its pages and i_size in the kernel.
///
/// The file's data glock covers the pages. A node holds it shared to cache clean pages, and exclusively to change the
/// data or to cache pages that a handle could write. It is taken before the inode glock, and attribute changes do not
/// take it.
///
/// The handles decide the file's State, and the state what a demotion of the data glock does. The table is kRules in
/// cached_file.cpp.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>

#include "fs/fuse/cache/cache_context.h"
#include "fs/fuse/cache/inode_lock.h"
#include "fs/fuse/cache/own_descriptors.h"
#include "fs/fuse/cache/page_cache.h"
#include "fs/fuse/cache/readahead_brake.h"
#include "fs/fuse/cache/remote_lowerings.h"
#include "fs/fuse/cache/size_sync.h"
#include "fs/fuse/cache/zeroed_appends.h"
#include "fs/fuse/state/known_to_kernel.h"

namespace corral {

inline Permissions permissions_of(const Attributes& attributes) {
  return {attributes.mode, attributes.uid, attributes.gid};
}

class CachedFile : public std::enable_shared_from_this<CachedFile> {
 public:
  enum class State : std::uint8_t {
    closed,             ///< no handle, and no pending OPEN
    clean,              ///< no handle can change a page
    mappable,           ///< all writable handles are direct, and one can dirty pages through a mapping
    buffered,           ///< a writable handle is cached
    parallel,           ///< clean, all handles are direct, and one may have FOPEN_PARALLEL_DIRECT_WRITES
    parallel_mappable,  ///< the same for mappable
  };

  CachedFile(CacheContext& context, BlockNo inode, std::shared_ptr<KnownToKernel> known);
  CachedFile(const CachedFile&) = delete;
  CachedFile& operator=(const CachedFile&) = delete;

  CacheContext& context() const { return context_; }
  BlockNo inode() const { return inode_; }
  std::uint64_t node() const { return context_.numbers.to_node(inode_); }
  KnownToKernel& known() const { return *known_; }
  OwnDescriptors& descriptors() { return descriptors_; }
  InodeLock& lock() { return lock_; }
  PageCache& pages() { return pages_; }
  SizeSync& size() { return size_; }
  RemoteLowerings& remote_lowerings() { return remote_lowerings_; }
  ZeroedAppends& zeroed_appends() { return zeroed_appends_; }
  HandleCounts& handles() { return handles_; }
  bool is_parallel() const { return state_ == State::parallel || state_ == State::parallel_mappable; }
  /// Counts a handle in (`step` 1) or out (-1) of HandleCounts::all.
  void count_open(int step);
  /// The same for the counts that depend on its open flags.
  void count_handle(std::uint32_t flags, bool direct, int step);
  /// For an upgrade or the end of an incarnation. Any state may follow.
  void set_handles(const HandleCounts& handles, bool parallel);
  /// Whether a direct handle with these open flags gets FOPEN_PARALLEL_DIRECT_WRITES. It is counted already.
  ///
  /// The open of a cached handle waits for the parallel writes in flight (fuse_file_cached_io_open()). If the server
  /// made such an open, those writes could be waiting for it. So from the first such handle until the last writer's
  /// close, the server opens the file only directly (own_descriptors.h). That cannot show what cached readers and
  /// writers do with their pages, so the file has no cached handle meanwhile, and new handles are direct.
  bool allow_parallel_writes(std::uint32_t flags);
  /// After the handles that have survived an incarnation are counted. Any direct writer may have that flag.
  void resume_parallel_writes() { change_state(may_become_parallel()); }
  bool can_write_pages(std::uint32_t flags, bool direct) const;
  Task<Result<Attributes>> attributes() const { return context_.filesystem->operations().attributes.get(inode_); }

  /// Before the reply to an OPEN whose handle is counted. `size` was read under the inode glock.
  Task<Result<>> prepare_handle(std::uint64_t size, bool writes_pages);
  /// Reads for a READ that fills pages. The caller replies without suspending.
  Task<Result<std::size_t>> read_into_pages(PageCache::Span& fill, std::uint64_t offset, std::span<std::byte> buffer);
  /// A killed thread may have copied bytes into pages whose WRITE never arrives. Linux 7.3 leaves those pages up to
  /// date (fuse_send_write_pages()). They would hide other nodes' writes, so a close drops them before its file locks.
  bool may_have_unsent_writes() const;
  /// Whether another handle's mapping could show such a write of this counted handle. Its close must then send FLUSH.
  bool could_show_unsent_writes(std::uint32_t flags, bool direct) const;
  /// Drops all pages, including those that no served request has shown.
  Task<void> drop_unknown_pages();
  /// Before a read that bypasses the page cache: what was stored through mappings on any node is in the file.
  Task<Result<>> collect_stores();
  /// Whether another node has the file open for writing. That node writes its dirty pages back.
  Task<Result<bool>> ask_for_writer();
  /// The other side of ask_for_writer().
  Task<bool> write_back_for_reader();
  /// What this node's mappings have dirtied is in the file.
  Task<Result<>> write_back_own_stores();
  /// For a holder of the inode lock that is no truncate: what any node's mappings have dirtied is in the file.
  Task<Result<>> write_back_all_stores();

  GlockRef data_glock() const { return context_.filesystem->glocks().get(GlockType::data, inode_.value); }
  /// The data glock, with the node's mode exclusive. Its local holders do not exclude each other.
  Task<Result<GlockHolder>> lock_data();
  /// Tells the other nodes that have the file open, and waits until their kernels have the size. The caller holds no
  /// glock, because they may need it.
  /// `prepared` are the nodes that wait for this notice (shrinks.h).
  Task<void> send_notice(FileNotice::Kind kind, std::uint64_t size, NodeSet prepared = 0);
  /// The same for a reader that has seen the present size, and cannot know whether its notice has arrived everywhere.
  Task<void> repeat_growth_notice();
  /// The other nodes that have the file open, or could open it without a LOOKUP.
  Task<Result<NodeSet>> nodes_to_notify();
  /// Awaits a call of Peers. If the request is cancelled, this fails with EINTR and the call continues by itself.
  Task<Result<NodeSet>> ask_peers(Task<NodeSet> call);
  std::uint32_t data_demotions() const { return data_demotions_; }
  std::uint32_t inode_demotions() const { return inode_demotions_; }
  void note_inode_glock_demoted() { ++inode_demotions_; }
  /// Drops what `to` does not cover. Requests that wait for the data glock are served if that takes long.
  Task<void> before_demotion(Glock& glock, GlockMode to);
  /// Drops all pages, safely beside buffered writes.
  Task<void> drop_pages(InodeLock::Wanted wanted = InodeLock::Wanted::for_eviction);

  /// See KernelControl::peek().
  Task<Result<KernelControl::Seen>> peek() { co_return co_await context_.control.peek(descriptors_.target()); }
  /// After a system call of KernelControl has failed. Returns false if the kernel's inode is gone, or true after a
  /// pause.
  Task<bool> should_retry(Error error);
  /// Runs background work that keeps this object alive, and the inode from being freed.
  void spawn(Task<void> task) { context_.spawn(keep_alive(shared_from_this(), std::move(task))); }

  /// What FileWrite::keep_growth() needs to know of the direct writes.
  struct DirectWriters {
    std::uint64_t grown_to = 0;                  ///< the size to which they have grown the file since the last truncate
    std::optional<std::uint32_t> killed_thread;  ///< the last one that was killed in a write that failed
  };
  DirectWriters& direct_writers() { return direct_writers_; }

 private:
  static Task<void> keep_alive(std::shared_ptr<CachedFile> file, Task<void> task);
  bool has_cached_handles() const { return handles_.buffered_reading != 0 || handles_.buffered_writing != 0; }
  bool may_become_parallel() const;
  State state_for(bool parallel) const;
  void change_state(bool parallel);
  std::optional<InodeLock::Wanted> pin_to_leave_exclusive();
  Task<Result<>> prepare_pages(bool writes_pages);
  GlockRef inode_glock() const { return context_.filesystem->glocks().get(GlockType::inode, inode_.value); }
  bool can_dirty(std::uint32_t flags, bool direct) const;
  GlockMode mode_to_read(const Glock& glock) const;
  bool must_exclude_readers() const;
  bool must_pin_to_evict() const;
  bool may_be_deadlocked(const PageCache::Span& fill) const;
  std::unexpected<Error> fail_fill(const PageCache::Span& fill);
  std::unexpected<Error> refuse_padding(const PageCache::Span& fill);
  bool must_finish_lowering(const Glock& glock) const;
  bool passes_growth(const PageCache::Span& fill, std::uint64_t end) const;
  Task<void> serve_later(Glock& glock, bool& served);

  CacheContext& context_;
  const BlockNo inode_;
  std::shared_ptr<KnownToKernel> known_;
  HandleCounts handles_;
  State state_ = State::closed;
  OwnDescriptors descriptors_{*this};
  InodeLock lock_;
  PageCache pages_;
  DirectWriters direct_writers_;
  ReadaheadBrake brake_;
  ZeroedAppends zeroed_appends_{*this};
  SizeSync size_;
  RemoteLowerings remote_lowerings_{*this};
  std::uint32_t inode_demotions_ = 0;
  std::uint32_t data_demotions_ = 0;
  std::uint32_t idle_write_backs_ = 0;  ///< for readers, since the last change, while no page was cached
  std::uint64_t harmless_gaps_ = 0;     ///< so many RequestGaps have left no page here
  NodeSet last_writer_ = 0;
  Duration serve_delay_;
  bool failure_logged_ = false;
  bool padding_logged_ = false;
};

}  // namespace corral
