/// Keeps background request slots free for readers while the writes are blocked.
///
/// Asynchronous direct I/O, write-back and readahead share one limit in the kernel, max_background. At that limit a
/// read(2) that misses the page cache sleeps until a slot is free (fuse_block_alloc() in fs/fuse/dev.c), and a frozen
/// WRITE keeps its slot until the thaw. So the server raises the limit beyond the blocked WRITEs, and restores it
/// afterwards. It does the same while it waits for the kernel (kernel_control.h, queue_markers.h). The requests in the
/// slots may depend on that call, and the call on a write-back, or on a reader that has locked a page and needs a slot.
///
/// The server holds the data of each WRITE that it admits, so it stops raising the limit when that data would exceed
/// three quarters of cache=. The requests in flight have one quarter at any time. The half that is meant for dirty data
/// is empty during a freeze.
#pragma once

#include <cstddef>
#include <functional>

#include "fs/fuse/background_requests.h"
#include "fs/fuse/queue_markers.h"
#include "fs/fuse/requests/request_context.h"

namespace corral {

class BackgroundSlots {
 public:
  BackgroundSlots(RequestContext& context, const BackgroundRequests& running, QueueMarkers& markers)
      : context_(context), running_(running), markers_(markers), following_(context.executor) {}

  /// Sets the kernel's max_background. Without this function the limit stays as INIT has set it.
  std::function<Task<Result<>>(std::size_t limit)> set_limit;

  /// Call this for each request that may have taken a slot.
  void note_arrival();
  /// The limit is unknown, because an earlier process may have crashed during a freeze.
  void distrust_limit() { is_raised_ = true; }
  bool is_idle() const { return following_.running() == 0; }
  /// Returns soon after the connection has ended.
  auto join() { return following_.join(); }

 private:
  bool are_scarce() const;
  std::size_t raised_limit() const;
  Task<void> follow();

  RequestContext& context_;
  const BackgroundRequests& running_;
  QueueMarkers& markers_;
  bool is_raised_ = false;
  bool has_complained_ = false;
  Scope following_;
};

}  // namespace corral
