/// Finds out when the kernel has sent the background requests that max_background has held back.
///
/// A free slot proves that at once. But all slots may be taken by requests that wait for the caller, and a higher limit
/// does not help by itself: the kernel looks at its queue only when a background request begins or ends
/// (flush_bg_queue() in fs/fuse/dev.c, Linux 5.10 to 6.12). So the server queues a request of its own, the *marker*.
/// The queue is FIFO, so the marker's arrival is the proof. background_slots.h makes room for it.
///
/// A marker is the readahead of one page, and its offset is its serial number. A real file's page could be cached, or
/// wait for its write-back. So the page belongs to a file that exists only here, and has no name.
#pragma once

#include <cstdint>

#include "base/async/sync.h"
#include "fs/fuse/requests/request_context.h"

namespace corral {

class QueueMarkers {
 public:
  /// No inode has the address 0.
  static constexpr std::uint64_t kNode = NodeNumbers::kAliasStep;

  explicit QueueMarkers(RequestContext& context) : context_(context), sending_(context.executor) {}

  /// Returns when the server has read all background requests that the kernel has now, or the caches are cut off.
  Task<void> pass_queue();
  bool is_awaited() const { return waiters_ != 0; }
  /// Replies to a request for kNode.
  void serve(Request request);

 private:
  Task<void> send();

  RequestContext& context_;
  std::size_t waiters_ = 0;
  Mutex sending_;
  Time next_attempt_{};
  std::uint64_t last_sent_ = 0;
  std::uint64_t last_arrived_ = 0;
};

}  // namespace corral
