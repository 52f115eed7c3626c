/// Handles FSYNC, FSYNCDIR and SYNCFS, which fail if an earlier incarnation has lost changes (loss/lost_changes.h).
/// An fsync of the root acts as syncfs(2). Before Linux 6.18 the kernel sends no SYNCFS (stand_in_sync.h).
///
/// This class also tells that record what only the requests show: who has changed a file, and which stores were
/// discarded.
#pragma once

#include <cstdint>
#include <optional>

#include "fs/fuse/loss/caller_jobs.h"
#include "fs/fuse/requests/request_context.h"

namespace corral {

class SyncRequests {
 public:
  explicit SyncRequests(RequestContext& context) : context_(context), jobs_(context.losses.writers()) {}

  Task<void> fsync(Request request);
  Task<void> sync_all(Request request);
  /// Makes all changes that have reached the server stable.
  Task<Result<>> sync_volume();

  /// Whether a request that promises durability must fail, with report_loss().
  bool owes_error(BlockNo inode, std::uint64_t handle) const;
  void report_loss(Request& request, std::uint64_t handle);

  /// The request is about to get a reply of success, or is a write-back that has failed.
  void note_writer(const Message& request);
  /// The write-back of a mapping names no thread, so the process that has opened its handle counts as the writer.
  void opened(BlockNo inode, std::uint64_t handle, std::uint32_t flags, std::uint32_t thread);
  void closed(std::uint64_t handle) { context_.losses.writers().closed(handle); }
  /// The kernel discards the pages whose write-back a lost incarnation has refused.
  void lose_stores(BlockNo inode, std::uint64_t handle);

 private:
  JobId writer_of(std::uint32_t thread, const fuse_write_in* write);
  void note_locker(const Message& request);
  Task<Result<>> sync_inode(Request& request);
  Task<Result<std::optional<SyncCaller>>> find_untold_caller(const Request& request);
  Task<void> drop_old_writers();

  RequestContext& context_;
  CallerJobs jobs_;
  Time next_drop_{};
};

}  // namespace corral
