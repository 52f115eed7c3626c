#include "fs/fuse/cache/applied_replies.h"

#include <ranges>
#include <vector>

namespace corral {

AppliedReplies::Reply AppliedReplies::expect(std::uint32_t thread) {
  if (thread == 0) return {};
  const auto [place, is_new] = pending_.try_emplace(thread);
  if (is_new) place->second = ++numbers_;
  const Reply reply{.thread = thread, .number = place->second};
  if (watch_.running() == 0) watch_.spawn(watch_threads());
  return reply;
}

bool AppliedReplies::is_applied(Reply reply) const {
  const auto found = pending_.find(reply.thread);
  return reply.thread != 0 && (found == pending_.end() || found->second != reply.number);
}

void AppliedReplies::heard_from(std::uint32_t thread) {
  pending_.erase(thread);
  context_.ledger.drop_leases(thread);
}

/// Threads that exit send nothing, and their records would pile up.
Task<void> AppliedReplies::watch_threads() {
  constexpr Duration kBetweenLooks = std::chrono::seconds(1);
  while (!pending_.empty()) {
    co_await context_.executor.sleep_for(kBetweenLooks);
    co_await look_for_threads();
  }
}

Task<void> AppliedReplies::look_for_threads() {
  if (pending_.empty()) co_return;
  const std::uint64_t last_reply = numbers_;
  auto threads = std::ranges::to<std::vector>(std::views::keys(pending_));
  const std::vector<std::uint32_t> elsewhere = co_await context_.control.find_elsewhere(std::move(threads));
  for (const std::uint32_t thread : elsewhere) {
    // The thread may have got another reply after it was seen.
    const auto found = pending_.find(thread);
    if (found != pending_.end() && found->second <= last_reply) heard_from(thread);
  }
}

}  // namespace corral
