/// Does the work of SYNCFS for a kernel that sends none. fs/mount/host/sync_device.h calls it when sync(2) or syncfs(2)
/// has started the write-back of all dirty pages.
///
/// Before Linux 6.16 those calls do not wait for that write-back, because a page counts as clean once it is copied
/// (fuse_writepages_send() in fs/fuse/file.c). So this class waits, before it commits. A copy is in one of four places:
///
/// | the copy waits | until | proof |
/// |---|---|---|
/// | in its inode (fuse_set_nowrite()) | a truncate, fsync or close has ended | the inode lock has changed hands |
/// | for a background slot (flush_bg_queue()) | earlier requests have replies | a slot was free, or all were reused |
/// | in the server | its reply | background_requests.h |
/// | behind an older copy of its page (fuse_writepage_add()) | that copy's reply | a second round of the last two |
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <set>

#include "fs/fuse/dispatcher.h"

namespace corral {

class StandInSync {
 public:
  StandInSync(RequestContext& context, RequestHandlers& handlers, Dispatcher& dispatcher)
      : context_(context), handlers_(handlers), dispatcher_(dispatcher), passes_(context.executor) {}

  /// Returns at least the number of requests that the kernel has queued, if that can be found out.
  std::function<Task<std::optional<std::size_t>>()> count_queued;

  /// Not while the connection is paused, or is ending. Fails at once without an incarnation.
  Task<Result<>> sync();
  /// False while a thread may be waiting in the kernel.
  bool is_idle() const { return passing_.empty(); }

 private:
  Task<void> run(std::shared_ptr<Completion<Result<>>> outcome);
  Task<Result<>> await_copies();
  bool may_have_copies(BlockNo inode) const;
  bool is_locked_for_reply(BlockNo inode) const;
  Task<Result<>> await_inode_lock(BlockNo inode);
  Task<void> pass_inode_lock(BlockNo inode);
  bool receive_and_find_free_slot();
  Task<Result<>> await_queued_requests();
  Task<Result<>> await_replies(std::uint64_t mark);
  Task<Result<>> await_change();
  bool has_incarnation() const;
  bool is_serving() const;
  bool takes_loss_to_report();

  RequestContext& context_;
  RequestHandlers& handlers_;
  Dispatcher& dispatcher_;
  std::optional<std::uint64_t> loss_reported_in_;  ///< a value of RequestContext::rejoins
  Time next_unblocking_{};
  std::set<BlockNo> passing_;
  /// A rejoin must not wait for these, because the lock's holder may be waiting for the rejoin.
  Scope passes_;
};

}  // namespace corral
