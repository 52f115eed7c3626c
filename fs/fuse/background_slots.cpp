#include "fs/fuse/background_slots.h"

#include <algorithm>

#include "base/memory/memory_reserve.h"
#include "fs/core/frozen_changes.h"

namespace corral {

namespace {
/// For speed only. Each write of the limit wakes one sleeping thread (fuse_conn_max_background_write() in
/// fs/fuse/control.c), so it is repeated even if the limit stays the same.
constexpr Duration kBetweenLooks = std::chrono::milliseconds(10);
/// See fuse_conn_limit_write().
constexpr std::size_t kHighestLimit = 65535;
}  // namespace

bool BackgroundSlots::are_scarce() const {
  return running_.size() >= context_.settings.background_requests / 2U;
}

void BackgroundSlots::note_arrival() {
  if (set_limit && is_idle() && are_scarce()) following_.spawn(follow());
}

/// Any request that the kernel sends next may be a WRITE of the largest size.
std::size_t BackgroundSlots::raised_limit() const {
  const std::size_t usual = context_.settings.background_requests;
  const std::size_t budget_bytes =
      is_memory_short() ? 0 : std::max<std::size_t>(context_.volume.cache_bytes / 4 * 3, usual * kMaxFuseTransferBytes);
  const std::size_t free_bytes = budget_bytes - std::min(budget_bytes, context_.channel.buffers().used_bytes());
  const std::size_t further = std::min(usual, free_bytes / kMaxFuseTransferBytes);
  return std::clamp(running_.size() + further, usual, kHighestLimit);
}

/// It watches for as long as slots are scarce, because no further request arrives once they are all taken.
///
/// A thread gets a slot only when the limit also exceeds the requests that the kernel holds back, such as write-back
/// and RELEASE. Their number is unknown, so the limit climbs until a request arrives.
Task<void> BackgroundSlots::follow() {
  const std::size_t usual = context_.settings.background_requests;
  std::size_t limit = usual;
  do {
    const std::uint64_t arrivals = running_.mark();
    co_await context_.executor.sleep_for(kBetweenLooks);
    if (context_.disconnected) co_return;
    const bool is_frozen = context_.filesystem != nullptr && are_changes_frozen(*context_.filesystem);
    const bool raises = are_scarce() && (is_frozen || context_.control.is_calling() || markers_.is_awaited());
    context_.channel.set_compact(raises);
    const bool climbs = !is_frozen && running_.mark() == arrivals;
    limit = raises ? std::clamp(climbs ? limit + usual : 0, raised_limit(), kHighestLimit) : usual;
    if (!std::exchange(is_raised_, raises) && !raises) continue;
    const Result<> set = co_await set_limit(limit);
    // The call may be waiting for a write-back that the kernel holds back, and the new limit alone does not send it.
    if (set && raises && climbs && !markers_.is_awaited()) following_.spawn(markers_.pass_queue());
    if (!set && raises && is_frozen && !std::exchange(has_complained_, true))
      context_.log.warning("reads may wait for the thaw, because FUSE's max_background cannot be raised: {}",
                           set.error().describe());
  } while (is_raised_ || are_scarce() || markers_.is_awaited());
}

}  // namespace corral
