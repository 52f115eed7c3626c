#include "fs/fuse/queue_markers.h"

#include <algorithm>

#include <sys/stat.h>

namespace corral {

namespace {
constexpr Duration kBetweenMarkers = std::chrono::milliseconds(1);
constexpr std::uint64_t kCachedSeconds = 3600;

fuse_attr marker_file_attributes() {
  fuse_attr attributes{};
  attributes.ino = QueueMarkers::kNode;
  attributes.size = std::uint64_t{1} << 62;
  attributes.mode = S_IFREG | S_IRUSR;
  attributes.nlink = 1;
  return attributes;
}
}  // namespace

/// The kernel may skip a readahead, so markers follow each other until one has arrived. One serves all who wait by
/// then.
Task<void> QueueMarkers::pass_queue() {
  CacheContext& caches = context_.caches.context();
  const auto has_passed = [&, too_early = last_sent_] {
    return caches.cut_off || caches.receive_requests() || last_arrived_ > too_early;
  };
  if (has_passed()) co_return;
  ++waiters_;
  const Mutex::Guard turn = co_await sending_.lock();
  while (!has_passed()) {
    co_await context_.executor.sleep_for(kBetweenMarkers);
    if (!has_passed() && context_.control.reaches_mount() && context_.executor.now() >= next_attempt_) co_await send();
  }
  --waiters_;
}

/// A marker of the process before this one may still be queued. At most one is sent in a millisecond, so the monotonic
/// clock keeps its number below those of this process.
Task<void> QueueMarkers::send() {
  const auto now = std::chrono::duration_cast<std::chrono::milliseconds>(context_.executor.now().time_since_epoch());
  last_sent_ = std::max<std::uint64_t>(last_sent_ + 1, now.count());
  // After a failure a free slot is the only proof, until the next attempt.
  if (!co_await context_.control.read_ahead({.node = kNode}, last_sent_ * context_.control.page_bytes()))
    next_attempt_ = context_.executor.now() + CacheContext::kBetweenRetries;
}

/// Other processes can name the file too: by a forged file handle, or as an on-access scanner.
void QueueMarkers::serve(Request request) {
  const std::uint32_t opcode = request.header().opcode;
  if (opcode == FUSE_READ) {
    const std::uint64_t number = request.fixed<fuse_read_in>().offset / context_.control.page_bytes();
    if (number <= last_sent_) last_arrived_ = std::max(last_arrived_, number);
    return request.fail(EIO);
  }
  request.regardless();
  if (opcode == FUSE_LOOKUP && context_.is_own(request)) {
    fuse_entry_out entry{};
    entry.nodeid = kNode;
    entry.attr_valid = kCachedSeconds;
    entry.attr = marker_file_attributes();
    request.succeed_with(entry);
  } else if (opcode == FUSE_GETATTR) {
    fuse_attr_out out{};
    out.attr_valid = kCachedSeconds;
    out.attr = marker_file_attributes();
    request.succeed_with(out);
  } else if (opcode == FUSE_OPEN) {
    fuse_open_out out{};
    out.fh = FileHandles::kOwn;
    // Without FOPEN_KEEP_CACHE the kernel drops the pages of earlier markers.
    out.open_flags = FOPEN_NOFLUSH;
    request.succeed_with(out);
  } else if (opcode == FUSE_FLUSH || opcode == FUSE_RELEASE) {
    request.succeed();
  } else {
    request.fail(opcode == FUSE_GETXATTR ? ENODATA : ESTALE);
  }
}

}  // namespace corral
