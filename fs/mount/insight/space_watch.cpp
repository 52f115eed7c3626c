#include "fs/mount/insight/space_watch.h"

#include <algorithm>

#include "fs/core/space/shared_totals.h"

namespace corral {

namespace {
/// A change of this part of the volume is reported at once, and a smaller one after kSmallChangeDelay.
constexpr std::uint64_t kLargeChangeDivisor = 200;
constexpr Duration kSmallChangeDelay = std::chrono::seconds(10);

peers::Blocks encode_counts(const StatfsCounters::Counts& counts) {
  return {static_cast<std::uint64_t>(counts.total), static_cast<std::uint64_t>(counts.free)};
}

std::uint64_t not_negative(std::uint64_t sum) {
  return static_cast<std::uint64_t>(std::max<std::int64_t>(0, static_cast<std::int64_t>(sum)));
}
}  // namespace

SpaceWatch::SpaceWatch(const InsightParts& parts)
    : parts_(parts), counters_(parts.filesystem.allocator().statfs()), known_(counters_.figures()), own_then_(mark()) {}

peers::Space SpaceWatch::counters() const {
  return {.master = encode_counts(counters_.master()),
          .current = counters_.is_master_current(),
          .local = encode_counts(counters_.local()),
          .mark = mark()};
}

peers::SpaceMark SpaceWatch::mark() const {
  const SpaceFigures own = counters_.figures();
  return {.total = own.total_blocks, .free = own.free_blocks, .freed = counters_.freed_blocks()};
}

bool SpaceWatch::is_due() const {
  if (!known_at_) return true;
  const Duration age = parts_.executor.now() - *known_at_;
  const SpaceFigures own = counters_.figures();
  const std::uint64_t change = std::max(own.free_blocks, own_then_.free) - std::min(own.free_blocks, own_then_.free);
  if (own.total_blocks != own_then_.total || change > own.total_blocks / kLargeChangeDivisor) return true;
  if (change != 0 && (age >= kSmallChangeDelay || parts_.node == nullptr)) return true;
  const cluster::Membership* membership = parts_.node != nullptr ? parts_.node->membership() : nullptr;
  if (membership == nullptr || !membership->core().is_leader()) return false;
  // A node that leaves moves its changes into the statfs file, and may have told nobody.
  return membership->core().view().number != view_then_;
}

Task<void> SpaceWatch::look(std::stop_token stop) {
  if (!parts_.filesystem.volume().withdrawn && is_due()) co_await add_up(std::move(stop));
}

Task<void> SpaceWatch::add_up(std::stop_token stop) {
  const cluster::Membership* membership = parts_.node != nullptr ? parts_.node->membership() : nullptr;
  const ViewNumber view = membership != nullptr ? membership->core().view().number : ViewNumber{};
  const peers::Question question{.ask = "space"};
  const auto has_master = [](const auto& one) { return one.second.current; };
  const auto may_hang = [](const PeerReply& peer) { return !peer.missing.empty(); };
  PeerReplies replies = co_await parts_.queries.ask_all(question, kQuickReplyLimit, stop);
  auto counts = decode_replies<peers::Space>(replies);
  if (std::ranges::none_of(counts, has_master) && std::ranges::none_of(replies, may_hang) && !stop.stop_requested()) {
    is_reading_ = true;
    static_cast<void>(co_await parts_.filesystem.allocator().totals().reread(kQuickReplyLimit));
    is_reading_ = false;
    replies = co_await parts_.queries.ask_all(question, kQuickReplyLimit, stop);
    counts = decode_replies<peers::Space>(replies);
  }
  if (stop.stop_requested()) co_return;
  const auto current = std::ranges::find_if(counts, has_master);
  const bool is_whole = current != counts.end() && std::ranges::none_of(replies, may_hang);
  if (!is_whole) {
    // The counters of a node that hangs are out of reach. The last sum had them, so only this node's change is added.
    const std::uint64_t freed = counters_.freed_blocks() - own_then_.freed;
    own_then_ = mark();
    take(known_.total_blocks, not_negative(known_.free_blocks + freed));
    if (freed != 0) tell_others({});
    co_return;
  }
  peers::SpaceSum sum{.blocks = current->second.master};
  for (const auto& [peer, reply] : counts) {
    sum.marks[std::to_string(peer.slot)] = reply.mark;
    sum.blocks.total += reply.local.total;
    sum.blocks.free += reply.local.free;
  }
  view_then_ = view;
  heard(sum);
  tell_others(std::move(sum));
}

void SpaceWatch::tell_others(peers::SpaceSum sum) const {
  sum.blocks = peers::Blocks{known_.total_blocks, known_.free_blocks};
  parts_.queries.tell_all(peers::News{.about = "space", .space = std::move(sum)});
}

void SpaceWatch::heard(const peers::SpaceSum& sum) {
  const auto own = sum.marks.find(std::to_string(parts_.queries.self().node.value));
  if (own != sum.marks.end()) own_then_ = own->second;
  take(not_negative(sum.blocks.total), not_negative(sum.blocks.free));
}

void SpaceWatch::take(std::uint64_t total_blocks, std::uint64_t free_blocks) {
  known_ = {.total_blocks = total_blocks, .free_blocks = std::min(free_blocks, total_blocks), .dinodes = 0};
  known_at_ = parts_.executor.now();
  if (total_blocks == 0) return;
  const std::uint64_t usable = parts_.filesystem.allocator().usable_of(known_.free_blocks);
  const double used = 100 - 100 * static_cast<double>(usable) / static_cast<double>(total_blocks);
  const bool is_low = used >= static_cast<double>(is_low_ ? kLowUntilPercent : kLowFromPercent);
  if (std::exchange(is_low_, is_low) == is_low) return;
  parts_.tell_event(is_low ? "space-low" : "space-ok",
                    fmt::format("the volume is {:.0f}% full{}", used,
                                is_low ? "; see corral df --deleted, delete files, or run corral grow" : ""),
                    {{"space", describe()}});
}

reports::Space SpaceWatch::describe() const {
  const std::uint64_t block_size = parts_.filesystem.volume().geometry.block_size();
  return {.size_bytes = known_.total_blocks * block_size,
          .free_bytes = parts_.filesystem.allocator().usable_of(known_.free_blocks) * block_size,
          .low = is_low_};
}

}  // namespace corral
