#include "fs/snapshot/follower.h"

#include <algorithm>
#include <ranges>

#include "fs/snapshot/record.h"

namespace corral::snapshot {

namespace {
/// With more in flight, the age of a request would measure this node's own backlog instead of the server.
constexpr std::uint64_t kMostRequestedChunks = 64;
/// Their message stays far below kLinkMessageBytesMax.
constexpr std::size_t kMostExcludedRanges = 4096;
constexpr Duration kBetweenProbes = std::chrono::milliseconds(10);
/// The server reads a bitmap and the chunks, and the disk may be saturated.
constexpr int kRoundTripsPerRequest = 4;
}  // namespace

Follower::Follower(Context& context, Member server, std::uint64_t id, std::string server_name)
    : context_(context),
      server_(server),
      id_(id),
      server_name_(std::move(server_name)),
      // Replies to the process before an upgrade may still be in flight.
      last_request_(static_cast<std::uint64_t>(context.executor.now().time_since_epoch().count())),
      changed_(context.executor) {}

bool Follower::is_released(std::uint64_t chunk) const {
  const ChunkSet* released = released_.find(region_of(chunk));
  return released != nullptr && released->contains(chunk);
}

Task<Result<>> Follower::wait_until_saved(ByteRange range) {
  for (std::uint64_t chunk = range.first_chunk(); chunk < range.end_chunk() && !is_over_;) {
    if (is_released(chunk)) {
      ++chunk;
      continue;
    }
    const std::uint64_t end = std::min({range.end_chunk(), chunk + kRequestChunks, end_of_region(chunk)});
    Message request{.type = Message::Type::save, .ranges = {{chunk * kChunkBytes, (end - chunk) * kChunkBytes}}};
    CO_TRY_VOID(co_await ask(std::move(request), end - chunk));
    chunk = end;
  }
  co_return Result<>{};
}

Task<Result<>> Follower::wait_until_excluded(std::vector<ByteRange> ranges) {
  for (const auto part : std::views::chunk(ranges, kMostExcludedRanges)) {
    Message request{.type = Message::Type::exclude, .ranges = {part.begin(), part.end()}};
    CO_TRY_VOID(co_await ask(std::move(request), 1));
  }
  co_return Result<>{};
}

Task<Result<>> Follower::ask(Message message, std::uint64_t chunks) {
  while (is_active() && requested_chunks_ >= kMostRequestedChunks)
    co_await changed_.wait();
  const std::uint64_t number = ++last_request_;
  if (is_active()) {
    message.id = id_;
    message.request = number;
    context_.send(server_, message);
    requested_chunks_ += chunks;
    requests_.emplace(number, Request{std::move(message), context_.executor.now(), chunks});
    if (requests_.size() == 1) changed_.notify_all();
  }
  while (is_active() && requests_.contains(number))
    co_await changed_.wait();
  if (failure_) co_return std::unexpected(*failure_);
  co_return Result<>{};
}

void Follower::begin_with_delay(Duration delay) {
  if (delay_counted_until_ != Time()) return;
  delay_ = delay;
  delay_counted_until_ = context_.executor.now();
}

void Follower::take_reply(const Message& reply) {
  const auto found = requests_.find(reply.request);
  if (found == requests_.end()) return;
  const Request& request = found->second;
  if (request.message.type == Message::Type::save)
    released_.add(region_of(request.message.ranges.front().first_chunk()), reply.released);
  requested_chunks_ -= request.chunks;
  requests_.erase(found);
  last_reply_ = context_.executor.now();
  changed_.notify_all();
}

void Follower::ask_again() {
  for (const Request& request : std::views::values(requests_))
    context_.send(server_, request.message);
}

void Follower::stop() {
  is_over_ = true;
  changed_.notify_all();
}

void Follower::lose_server() {
  is_server_lost_ = true;
  changed_.notify_all();
}

void Follower::fail(Error reason) {
  failure_ = std::move(reason);
  changed_.notify_all();
}

/// There must be a request.
Time Follower::overdue_at() const {
  const Time sent = requests_.begin()->second.sent;
  return std::min(sent + kPromptReply, std::max(sent, last_reply_) + kLongestSilence);
}

Task<void> Follower::watch() {
  while (is_active()) {
    if (is_server_lost_) {
      co_await abandon(EndCause::host_lost, fmt::format("its node {} has left the cluster", server_name_));
    } else if (delay_ >= kPatience) {
      co_await abandon(EndCause::no_reply,
                       fmt::format("its node {} has kept the writers of {} waiting for 2 s; that host, its network or "
                                   "the store's disk is too slow",
                                   server_name_, context_.name));
    } else if (requests_.empty()) {
      co_await changed_.wait();
    } else if (const Time due = overdue_at(); context_.executor.now() < due) {
      co_await context_.executor.sleep_until(due);
    } else {
      co_await add_up_delay();
    }
  }
}

/// A stall of the shared disk, or of this node, is not the server's fault, and giving up would not shorten it. A read
/// of the record therefore measures the disk, and one round counts for little.
Task<void> Follower::add_up_delay() {
  Executor& executor = context_.executor;
  const Time began = executor.now();
  static_cast<void>(co_await read_record(context_.record));
  const Time now = executor.now();
  if (!requests_.empty()) {
    const Time sent = requests_.begin()->second.sent;
    if (now >= overdue_at() + kRoundTripsPerRequest * (now - began)) {
      delay_ -= std::min(delay_, (now - delay_counted_until_) / 10);
      delay_ += std::min(now - std::max(sent, delay_counted_until_), 2 * kPromptReply);
      delay_counted_until_ = now;
    }
  }
  co_await executor.sleep_for(kBetweenProbes);
}

/// It may return without having ended anything, and watch() then calls it again.
Task<void> Follower::abandon(EndCause cause, std::string reason) {
  Summary summary{.id = id_, .node = server_name_, .taken_at = context_.executor.clock().wall().seconds};
  if (context_.latest && context_.latest->id == id_) summary = *context_.latest;
  summary.cause = cause;
  summary.reason = std::move(reason);
  const Message notice{.type = Message::Type::abandon, .id = id_, .summary = summary};
  if (server_ == context_.self) {
    // The server has the same event loop, so it replies at once.
    context_.send(server_, notice);
    co_await changed_.wait();
    co_return;
  }
  const Record found = (co_await read_record(context_.record)).value_or(Record{.id = id_});
  if (!is_active()) co_return;
  // No server takes a snapshot over foreign data.
  if (found.is_foreign) co_return stop();
  // A server writes the record only after the previous one has ended its snapshot, or was fenced.
  if (found.is_running() && id_ != 0 && found.id != id_) co_return stop();
  if (id_ == 0) summary.id = found.id;
  const bool is_first = found.cause == EndCause::none || found.id != summary.id;
  if (!is_first) {
    summary.cause = found.cause;
    summary.reason = found.reason;
  }
  // Another node's write may be visible before it is complete, so this node needs its own.
  const Result<> written =
      co_await write_record(context_.record, {.id = summary.id, .cause = summary.cause, .reason = summary.reason});
  if (!is_active()) co_return;
  context_.send(server_, notice);
  // A server outside the cluster has no lease, without which its view returns nothing.
  if (!written && !is_server_lost_) co_return co_await context_.executor.sleep_for(kPromptReply);
  if (is_first && summary.id != 0)
    context_.tell(summary);
  else if (context_.latest && context_.latest->id == summary.id)
    context_.latest = summary;
  stop();
}

}  // namespace corral::snapshot
