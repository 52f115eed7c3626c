#include "fs/snapshot/gate.h"

#include <ranges>

#include "base/disk/transfer_check.h"

namespace corral::snapshot {

void Gatekeeper::follow(Member server, std::uint64_t id, std::string server_name) {
  std::shared_ptr<Follower>& follower = followers_[server];
  if (follower && follower->id() == id && !follower->is_over()) return;
  if (follower) follower->stop();
  follower = std::make_shared<Follower>(context_, server, id, std::move(server_name));
  ++followers_added_;
  work_.spawn(run(server, follower));
}

Task<void> Gatekeeper::run(Member server, std::shared_ptr<Follower> follower) {
  co_await follower->watch();
  // One that has failed stays, and fails the writes that follow.
  if (follower->is_over() && follower_of(server) == follower.get()) followers_.erase(server);
}

Follower* Gatekeeper::follower_of(Member server) const {
  const auto found = followers_.find(server);
  return found != followers_.end() ? found->second.get() : nullptr;
}

void Gatekeeper::confirm(Member server, std::uint64_t id) {
  work_.spawn(confirm_when_idle(server, id));
}

/// The server releases no chunk before all nodes have confirmed, so no further write can start.
Task<void> Gatekeeper::confirm_when_idle(Member server, std::uint64_t id) {
  while (in_flight_ != 0)
    co_await landed_.wait();
  const Follower* follower = follower_of(server);
  if (follower != nullptr && follower->id() == id) context_.send(server, {.type = Message::Type::following, .id = id});
}

/// A snapshot that begins meanwhile must be asked too.
template <class Ask>
Task<Result<>> Gatekeeper::ask_all(Ask ask) {
  for (std::uint64_t seen = 0; seen != followers_added_;) {
    seen = followers_added_;
    const auto followers = std::views::values(followers_) | std::ranges::to<std::vector>();
    for (const std::shared_ptr<Follower>& follower : followers)
      CO_TRY_VOID(co_await ask(*follower));
  }
  co_return Result<>{};
}

Task<Result<>> Gatekeeper::pass(ByteRange range, Task<Result<>> write) {
  if (!followers_.empty())
    CO_TRY_VOID(co_await ask_all([range](Follower& follower) { return follower.wait_until_saved(range); }));
  ++in_flight_;
  Result<> written = co_await write;
  if (--in_flight_ == 0) landed_.notify_all();
  co_return written;
}

Task<Result<>> Gatekeeper::exclude(std::vector<ByteRange> ranges) {
  return ask_all([ranges = std::move(ranges)](Follower& follower) { return follower.wait_until_excluded(ranges); });
}

Task<Result<>> GatedDevice::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) {
  return keeper_.pass({offset_bytes, total_size(spans)}, device_.write(offset_bytes, spans, mode));
}

Task<Result<>> GatedDevice::carry(Transfer transfer) {
  if (!transfer.writes) return device_.carry(transfer);
  return keeper_.pass({transfer.offset_bytes, transfer.memory.size()}, device_.carry(transfer));
}

Task<Result<>> GatedDevice::discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  return keeper_.pass({offset_bytes, length_bytes}, device_.discard(offset_bytes, length_bytes));
}

Task<Result<>> GatedDevice::write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  return keeper_.pass({offset_bytes, length_bytes}, device_.write_zeros(offset_bytes, length_bytes));
}

}  // namespace corral::snapshot
