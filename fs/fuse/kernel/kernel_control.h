/// The calls with which the FUSE server acts on its kernel's caches, and which may block in the kernel until the server
/// replies to some request. They are coroutines here. linux_control.h runs them on helper threads, and the simulator's
/// kernel runs them under virtual time.
///
/// The first group are FUSE notifications. The second group are system calls on the server's own mount, because FUSE
/// has no notification that lowers i_size, takes the inode lock, writes back without invalidating, or reads i_size
/// back.
#pragma once

#include <chrono>
#include <climits>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/async/task.h"
#include "base/result.h"
#include "fs/fuse/kernel/caller_process.h"

namespace corral {

/// The bytes [begin, end) of a file.
struct ByteRange {
  static constexpr std::uint64_t kNoEnd = ~std::uint64_t{0};
  std::uint64_t begin = 0;
  std::uint64_t end = kNoEnd;
  bool overlaps(ByteRange other) const { return begin < other.end && other.begin < end; }
};

/// What the kernel's permission checks use.
struct Permissions {
  std::uint32_t mode = 0;
  std::uint32_t uid = 0;
  std::uint32_t gid = 0;
  bool operator==(const Permissions&) const = default;
};

class KernelControl {
 public:
  virtual ~KernelControl() = default;
  virtual std::uint64_t page_bytes() const = 0;

  /// NOTIFY_INVAL_INODE for each range. The kernel locks each page in turn, writes it back if it is dirty, and drops
  /// it.
  virtual Task<void> invalidate_pages(std::uint64_t node, std::vector<ByteRange> ranges) = 0;
  /// NOTIFY_STORE without data. The kernel raises i_size, discards older attribute replies, and then waits for the lock
  /// of the last page. Returns false if the kernel does not know the node.
  virtual Task<bool> raise_size(std::uint64_t node, std::uint64_t size) = 0;
  /// NOTIFY_INVAL_ENTRY for each name. See CacheContext::notification_locks.
  virtual Task<void> invalidate_entries(std::uint64_t directory, std::vector<std::string> names) = 0;
  /// The same with FUSE_EXPIRE_ONLY: the dentries stay, with the timeout 0 (fuse_reverse_inval_entry()).
  virtual Task<Result<>> expire_entries(std::uint64_t /*directory*/, std::vector<std::string> /*names*/) {
    co_return fail(EOPNOTSUPP);
  }
  /// See CacheContext::pass_directory_lock(). No dentry can have a name above NAME_MAX, so none is invalidated. "."
  /// would not do, because start_removing_noperm() refuses it before it takes the lock (commit c9ba789dad15).
  Task<void> pass_directory_lock(std::uint64_t directory) {
    return invalidate_entries(directory, {std::string(NAME_MAX + 1, '-')});
  }
  /// NOTIFY_PRUNE (Linux 6.18): the kernel evicts the inode if it is unused. It may do so after the call has returned.
  virtual Task<void> prune(std::uint64_t node) = 0;
  /// The same for all inodes that the kernel has.
  virtual Task<void> prune_all(std::vector<std::uint64_t> nodes) {
    for (const std::uint64_t node : nodes)
      co_await prune(node);
  }

  /// False if the calls below are not available.
  virtual bool reaches_mount() const = 0;
  /// Whether drop_unused() works with Target::direct, which needs cachestat(2).
  virtual bool counts_pages() const { return false; }
  /// What a call leaves open for the next one: the root, and perhaps the file. The destructor starts their close.
  struct Descriptors {
    virtual ~Descriptors() = default;
  };
  /// Each call below fails with ESTALE if the kernel has no such inode.
  struct Target {
    std::uint64_t node = 0;
    std::uint32_t generation = 0;
    /// The calls that open the file use a direct handle, whose open waits for no parallel write (fuse_file_io_open()).
    /// Mapping such a handle would drop all pages (fuse_file_mmap()). So is_uptodate() and drop_if_unused() fail with
    /// EOPNOTSUPP, and drop_unused() reports each remaining page as `in_use`, even if its READ is pending.
    bool direct = false;
    /// Belongs to fs/fuse/cache/own_descriptors.h. If it is null, the call closes all that it opens before it returns.
    std::unique_ptr<Descriptors>* descriptors = nullptr;
  };
  struct Seen {
    std::uint64_t size = 0;
    Permissions permissions;
    std::uint32_t nlink = 0;
  };
  /// Reads the kernel's inode back. It sends no request for that inode and takes none of its locks.
  virtual Task<Result<Seen>> peek(Target target) = 0;
  /// Makes the kernel send a GETATTR, and returns when the kernel has applied or discarded the reply.
  virtual Task<Result<>> refresh(Target target) = 0;
  /// Makes the kernel send a SETATTR under the inode lock. The server replies kBarrierReply, which changes nothing and
  /// counts as success. Fails with EROFS if the superblock is read-only.
  virtual Task<Result<>> lock_inode(Target target) = 0;
  static constexpr int kBarrierReply = EDOM;
  /// Walks `name` in a directory whose attributes are invalid, and holds the dentry. If that needed no LOOKUP and names
  /// `inode`, it walks again as Origin::stale_walk. That walk's GETATTR gets ESTALE, so the kernel repeats the walk
  /// with LOOKUP_REVAL (filename_lookup()), and sends a LOOKUP whatever the dentry's timeout. Returns true if the
  /// dentry names another inode. It waits for the directory's lock only if there is no dentry (lookup_slow()).
  virtual Task<Result<bool>> revalidate(Target directory, std::string name, std::uint64_t inode) = 0;

  /// The calls below need the file to be open, and an open may wait for what the caller holds: IMA takes the inode lock
  /// (process_measurement()), and an on-access scanner reads the file first. So an operation calls this before it takes
  /// a pin or a mutex.
  virtual Task<void> open_ahead(Target /*target*/) { co_return; }
  /// They fail with this error while the open is blocked, and the caller must do without them.
  static constexpr int kBlockedOpen = ETIMEDOUT;
  /// Starts and awaits the write-back of the dirty pages before `end`, without the inode lock. The pages stay cached.
  virtual Task<Result<>> write_back(Target target, std::uint64_t end) = 0;
  /// Whether the page at this offset is cached and up to date. It does not wait for the page's lock.
  virtual Task<Result<bool>> is_uptodate(Target target, std::uint64_t offset) = 0;
  /// POSIX_FADV_DONTNEED for one page, which spares a page that is dirty, locked, mapped or referred to. Returns true
  /// if trying again is pointless: the page is not up to date afterwards, or it is known to be mapped.
  virtual Task<Result<bool>> drop_if_unused(Target target, std::uint64_t offset) = 0;
  /// What POSIX_FADV_DONTNEED for a range of whole pages has left.
  enum class PagesLeft : std::uint8_t {
    none,    ///< no page is up to date
    in_use,  ///< a page is being read or written back, or is in a pipe
    mapped,
  };
  /// Unlike invalidate_pages(), this does not wait for write-back, so it works during a truncate.
  virtual Task<Result<PagesLeft>> drop_unused(Target target, ByteRange range) = 0;
  /// Returns when no copy of a page before `end` is waiting for its write-back. Before Linux 6.16 such a page counts as
  /// clean, and only a direct read waits for it (fuse_range_is_writeback() in fuse_direct_io()).
  virtual Task<Result<>> pass_copies(Target target, std::uint64_t end) = 0;
  /// Queues the readahead of the page at this offset, which is a background request. It waits for a free slot, but not
  /// for the reply. The kernel may skip it without an error.
  virtual Task<Result<>> read_ahead(Target /*target*/, std::uint64_t /*offset*/) { co_return fail(EOPNOTSUPP); }
  /// Returns when the closes that ~Descriptors() has started have ended.
  virtual Task<void> await_closes() { co_return; }
  /// Whether a descriptor, a system call or its close has a reference to the superblock. The close of the last
  /// reference returns only after the reply to DESTROY.
  virtual bool holds_superblock() const { return false; }

  /// The first of these calls makes a mount, which needs a lock that sync(2) or syncfs(2) may hold. This lets the calls
  /// that are waiting for that lock continue.
  virtual Task<Result<>> unblock_calls() { co_return Result<>{}; }

  /// Whether any of the calls above is in flight.
  virtual bool is_calling() const { return false; }
  /// Which of the calls above has caused a request with this thread ID.
  enum class Origin { application, refresh, lock_inode, stale_walk, repeated_walk, other_call };
  virtual Origin origin(std::uint32_t thread) const = 0;
  /// The stale walk of this thread gets its ESTALE, and is the repeated walk from now on.
  virtual void note_repeated_walk(std::uint32_t /*thread*/) {}
  /// Other threads of the server's process also look at the mount, for example through /proc.
  virtual bool is_in_this_process(std::uint32_t /*thread*/) const { return false; }
  /// The server has begun or ended its work on a request of one of the calls above.
  virtual void note_own_request(std::uint32_t /*thread*/, bool /*is_pending*/) {}
  /// Those threads that have certainly left the system calls of their earlier requests: they have exited, or were seen
  /// asleep in another call.
  virtual Task<std::vector<std::uint32_t>> find_elsewhere(std::vector<std::uint32_t> threads) = 0;
  /// Some bytes of a buffered WRITE whose thread waits for the reply. The ranges are offsets in the file.
  struct WritePart {
    std::uint32_t thread = 0;
    ByteRange request;
    ByteRange part;
  };
  /// See read_write_source() in caller_syscall.h.
  virtual Task<std::vector<std::byte>> read_source(WritePart /*write*/) { co_return std::vector<std::byte>(); }
  enum class Fate : std::uint8_t {
    alive,   ///< or unknown
    killed,  ///< a fatal signal is pending, or the thread is exiting because of one
    exited,  ///< or exiting by itself
  };
  virtual Fate fate(std::uint32_t /*thread*/) const { return Fate::alive; }
  /// The ID of the thread's process, or 0 if that is unknown.
  virtual std::uint32_t process_of(std::uint32_t /*thread*/) const { return 0; }
  /// Whether no thread or zombie has this ID any more. This costs much less than fate().
  virtual bool is_gone(std::uint32_t /*thread*/) const { return false; }
  /// See cpu_time_if_runnable() in caller_syscall.h.
  virtual std::optional<std::chrono::nanoseconds> cpu_time_if_runnable(std::uint32_t /*thread*/) const { return {}; }
  /// See find_sync_caller(). Without /proc, the first SYNCFS counts as the syncfs(2) of all processes.
  virtual std::optional<SyncCaller> sync_caller(std::uint32_t /*thread*/) const { return SyncCaller{}; }

  /// The system calls in flight fail with ENOTCONN, without waiting for the kernel.
  virtual void abandon_system_calls() = 0;
  /// The server reads no more requests. All calls, now and later, return without waiting for the kernel.
  virtual void stop() = 0;
};

}  // namespace corral
