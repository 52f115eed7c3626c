/// What the parts of fs/fuse/cache/ share: the kernel, the filesystem of the current incarnation, and background work.
#pragma once

#include <cstdint>
#include <functional>
#include <list>
#include <string>

#include "base/async/cancellation_token.h"
#include "fs/core/filesystem.h"
#include "fs/core/locks/peers.h"
#include "fs/fuse/kernel/channel.h"
#include "fs/fuse/kernel/encode.h"
#include "fs/fuse/kernel/kernel_control.h"
#include "fs/fuse/kernel/request_gaps.h"
#include "fs/fuse/state/kernel_references.h"
#include "fs/fuse/state/volume_facts.h"

namespace corral {

/// Counts the waits for the kernel that have ended without their proof. Each may have allowed a wrong read
/// (docs/internals/COHERENCE.md).
struct ExpiredWaits {
  std::uint64_t eof_page = 0;        ///< PageCache::let_readers_leave_eof_page()
  std::uint64_t padding_reader = 0;  ///< PageCache::outwait_padding_readers()
  std::uint64_t unasked_pages = 0;   ///< PageCache::drop_unasked()
  std::uint64_t locked_page = 0;     ///< PageCache::try_locked_page()
};

struct CacheContext {
  CacheContext(Executor& the_executor, Channel& the_channel, KernelControl& the_control,
               KernelReferences& the_references, Ledger& the_ledger, Filesystem* the_filesystem,
               const VolumeFacts& volume)
      : executor(the_executor),
        channel(the_channel),
        control(the_control),
        references(the_references),
        ledger(the_ledger),
        filesystem(the_filesystem),
        numbers(the_references.numbers()),
        shared(volume.shared),
        tracks_files(volume.shared),
        cache_bytes(volume.cache_bytes),
        page_bytes(the_control.page_bytes()),
        work_(the_executor) {}

  Peers* peers() const { return filesystem->glocks().lock_space().peers(); }
  /// The whole pages that contain the bytes.
  ByteRange pages_of(std::uint64_t offset, std::uint64_t length) const {
    return {offset & ~(page_bytes - 1), (offset + length + page_bytes - 1) & ~(page_bytes - 1)};
  }

  /// For a system call of KernelControl.
  KernelControl::Target target(BlockNo inode) const;
  /// Whether such a call has failed because the kernel's inode is gone or read-only. Other calls are repeated.
  bool is_final(const Error& error) const;
  static constexpr Duration kBetweenRetries = std::chrono::milliseconds(100);
  /// Returns when the directory's lock was free, so that its earlier holders have applied their replies.
  Task<void> pass_directory_lock(BlockNo directory);

  /// Runs a task for which no request waits.
  void spawn(Task<void> task) { work_.spawn(run(std::move(task))); }
  /// Cancels the tasks' waits for other nodes.
  void cancel_work() {
    for (CancellationToken& token : tokens_)
      token.cancel();
  }
  bool has_work() const { return work_.running() != 0; }
  auto join_work() { return work_.join(); }

  Executor& executor;
  Channel& channel;
  KernelControl& control;
  KernelReferences& references;
  Ledger& ledger;
  Filesystem* filesystem;  ///< null between two incarnations
  const NodeNumbers& numbers;
  const bool shared;  ///< a cluster mount
  /// The server follows each file's i_size and inode lock. A single-node mount does without that if it cannot reach
  /// itself (kernel_control.h), or if the kernel's writeback cache owns the sizes.
  bool tracks_files;
  const std::uint64_t cache_bytes;
  const std::uint64_t page_bytes;

  /// The node has lost its locks, or the mount has ended. No wait for the kernel can succeed any more.
  bool cut_off = false;
  /// Each close(2) sends FLUSH, as it must where the server has the file locks.
  bool sees_every_close = true;
  /// Linux 6.18 or later. Earlier kernels write back copies of pages, and apply the attributes in a reply to SETATTR or
  /// CREATE even if they were invalidated meanwhile.
  bool recent_kernel = false;
  /// NOTIFY_INVAL_ENTRY takes the directory's lock, even for a name without a dentry. The kernel's trial tells.
  bool notification_locks = true;
  /// Dentries get leases (dentry_leases.h). The kernel's trial tells.
  bool grants_leases = false;
  /// KernelControl::expire_entries() is available.
  bool expires_entries = false;
  /// An append keeps the page that holds the EOF locked until its reply, even if that page is up to date ("fuse: update
  /// i_size before unlocking the EOF folio in write-through writes"). The kernel's trial tells.
  bool locks_eof_page = false;
  /// FUSE_DIRECT_IO_ALLOW_MMAP (Linux 6.6).
  bool maps_direct_handles = false;
  /// Linux 6.12 or later, with `maps_direct_handles`. See CachedFile::allow_parallel_writes().
  bool has_parallel_writes = false;
  /// Dispatches every request that the kernel has queued. Returns false if max_background may have held others back.
  std::function<bool()> receive_requests;
  /// Returns when those have been dispatched too (QueueMarkers::pass_queue()).
  std::function<Task<void>()> pass_background_queue;
  /// Counts the reads that the deadlock timer has failed (PageCache::ends_deadlock()), and describes each.
  std::uint64_t deadlocks = 0;
  std::function<void(const std::string&)> on_deadlock;
  ExpiredWaits expired;
  /// Counts KernelControl::kBlockedOpen, and describes it at most once in ten minutes.
  void note_blocked_open(BlockNo inode);
  std::uint64_t blocked_opens = 0;
  std::function<void(const std::string&)> on_blocked_open;
  std::size_t transfers = 0;  ///< READs and WRITEs without a reply
  RequestGaps gaps;

 private:
  Task<void> run(Task<void> task) {
    const auto token = tokens_.emplace(tokens_.end(), executor);
    {
      const CancellationScope on_token(*token);
      co_await task;
    }
    tokens_.erase(token);
  }

  Time next_blocked_open_told_{};
  std::list<CancellationToken> tokens_;
  Scope work_;
};

}  // namespace corral
