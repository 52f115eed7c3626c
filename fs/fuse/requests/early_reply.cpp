#include "fs/fuse/requests/early_reply.h"

#include <algorithm>

namespace corral {

namespace {
/// A node may withdraw before its lease expires. Other nodes continue no sooner than one heartbeat later.
constexpr Duration kLongest = std::chrono::milliseconds(20);
}  // namespace

void EarlyReply::prepare() {
  if (!is_allowed_() || context_.channel.closed()) return;
  kernel_ = context_.channel.notifier();
  until_ = std::min(context_.filesystem->glocks().lock_space().certain_until(), context_.executor.recent() + kLongest);
}

void EarlyReply::run() {
  // A clock caches its last reading, so this thread uses its own.
  given_ = SystemClock().now() < until_ && kernel_->answer(request_.header().unique, bytes_);
}

bool EarlyReply::settle() {
  if (!given_) return false;
  request_.was_answered();
  ++context_.counters.answered_by_threads;
  return true;
}

}  // namespace corral
