#include "fs/mount/insight/space_watch.h"

#include <algorithm>

#include "base/json_fields.h"
#include "fs/core/space/shared_totals.h"

namespace corral {

using nlohmann::json;

namespace {
/// A change of this part of the volume is reported at once, and a smaller one after kSmallChangeDelay.
constexpr std::uint64_t kLargeChangeDivisor = 200;
constexpr Duration kSmallChangeDelay = std::chrono::seconds(10);

/// The counters are signed, and those of a damaged volume may be anything, so they travel and add up modulo 2^64.
json encode_counts(const StatfsCounters::Counts& counts) {
  return {{"total", static_cast<std::uint64_t>(counts.total)}, {"free", static_cast<std::uint64_t>(counts.free)}};
}

std::uint64_t not_negative(std::uint64_t sum) {
  return static_cast<std::uint64_t>(std::max<std::int64_t>(0, static_cast<std::int64_t>(sum)));
}
}  // namespace

SpaceWatch::SpaceWatch(const InsightParts& parts)
    : parts_(parts),
      counters_(parts.filesystem.allocator().statfs()),
      known_(counters_.figures()),
      own_then_(known_),
      freed_then_(counters_.freed_blocks()) {}

json SpaceWatch::counters() const {
  return {{"master", encode_counts(counters_.master())},
          {"current", counters_.is_master_current()},
          {"local", encode_counts(counters_.local())},
          {"mark", mark()}};
}

json SpaceWatch::mark() const {
  const SpaceFigures own = counters_.figures();
  return {{"total", own.total_blocks}, {"free", own.free_blocks}, {"freed", counters_.freed_blocks()}};
}

/// A change since this node's reply is not in the sum, so it must still count as a change.
void SpaceWatch::take_mark(const json& mark) {
  if (!mark.is_object()) return;
  own_then_.total_blocks = json_fields::number(mark, "total");
  own_then_.free_blocks = json_fields::number(mark, "free");
  freed_then_ = json_fields::number(mark, "freed");
}

bool SpaceWatch::is_due() const {
  if (!known_at_) return true;
  const Duration age = parts_.executor.now() - *known_at_;
  const SpaceFigures own = counters_.figures();
  const std::uint64_t change =
      std::max(own.free_blocks, own_then_.free_blocks) - std::min(own.free_blocks, own_then_.free_blocks);
  if (own.total_blocks != own_then_.total_blocks || change > own.total_blocks / kLargeChangeDivisor) return true;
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
  const json question = {{"ask", "space"}};
  const auto has_master = [](const PeerReply& peer) { return json_fields::flag(peer.reply, "current"); };
  const auto may_hang = [](const PeerReply& peer) { return !peer.missing.empty(); };
  PeerReplies replies = co_await parts_.queries.ask_all(question, kQuickReplyLimit, stop);
  if (std::ranges::none_of(replies, has_master) && std::ranges::none_of(replies, may_hang) && !stop.stop_requested()) {
    is_reading_ = true;
    static_cast<void>(co_await parts_.filesystem.allocator().totals().reread(kQuickReplyLimit));
    is_reading_ = false;
    replies = co_await parts_.queries.ask_all(question, kQuickReplyLimit, stop);
  }
  if (stop.stop_requested()) co_return;
  const auto current = std::ranges::find_if(replies, has_master);
  const bool is_whole = current != replies.end() && std::ranges::none_of(replies, may_hang);
  if (!is_whole) {
    // The counters of a node that hangs are out of reach. The last sum had them, so only this node's change is added.
    const std::uint64_t freed = counters_.freed_blocks() - freed_then_;
    take_mark(mark());
    take(known_.total_blocks, not_negative(known_.free_blocks + freed));
    if (freed != 0) tell_others(json::object());
    co_return;
  }
  const json& master = json_fields::field(current->reply, "master");
  std::uint64_t total = json_fields::number(master, "total");
  std::uint64_t free = json_fields::number(master, "free");
  json marks = json::object();
  for (const PeerReply& peer : replies) {
    marks[std::to_string(peer.slot)] = json_fields::field(peer.reply, "mark");
    total += json_fields::number(json_fields::field(peer.reply, "local"), "total");
    free += json_fields::number(json_fields::field(peer.reply, "local"), "free");
  }
  view_then_ = view;
  take_mark(own_mark_in(marks));
  take(not_negative(total), not_negative(free));
  tell_others(marks);
}

json SpaceWatch::own_mark_in(const json& marks) const {
  return json_fields::field(marks, std::to_string(parts_.queries.self().node.value));
}

void SpaceWatch::tell_others(const json& marks) const {
  parts_.queries.tell_all(
      {{"about", "space"}, {"total", known_.total_blocks}, {"free", known_.free_blocks}, {"marks", marks}});
}

void SpaceWatch::heard(const json& news) {
  take_mark(own_mark_in(json_fields::field(news, "marks")));
  take(json_fields::number(news, "total"), json_fields::number(news, "free"));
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

json SpaceWatch::describe() const {
  const std::uint64_t block_size = parts_.filesystem.volume().geometry.block_size();
  return {{"size_bytes", known_.total_blocks * block_size},
          {"free_bytes", parts_.filesystem.allocator().usable_of(known_.free_blocks) * block_size},
          {"low", is_low_}};
}

}  // namespace corral
