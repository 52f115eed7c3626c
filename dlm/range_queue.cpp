#include "dlm/range_queue.h"

#include <algorithm>
#include <bit>

#include "base/check.h"

namespace corral::dlm {

namespace {

/// The byte whose offset has the most trailing zeros. Ranges that overlap widely agree on it.
std::uint64_t roundest_byte(Range bytes) {
  if (bytes.first == 0) return 0;
  return bytes.last & ~(std::bit_floor((bytes.first - 1) ^ bytes.last) - 1);
}

}  // namespace

std::optional<RangeQueue::Ticket> RangeQueue::find(Member node, std::uint64_t operation) const {
  const auto found = by_operation_.lower_bound({node, operation, 0});
  if (found == by_operation_.end() || std::get<0>(*found) != node || std::get<1>(*found) != operation)
    return std::nullopt;
  return std::get<2>(*found);
}

RangeQueue::Ticket RangeQueue::add(const WaitingRange& request) {
  const Ticket ticket = next_ticket_++;
  entries_.emplace(ticket, Entry{request, std::nullopt});
  by_operation_.emplace(request.wanted.owner.node, request.operation, ticket);
  due_.insert(ticket);
  return ticket;
}

std::optional<RangeQueue::Ticket> RangeQueue::next_due() const {
  return due_.empty() ? std::nullopt : std::optional(*due_.begin());
}

void RangeQueue::park(Ticket ticket, const RangeTable& held) {
  Entry& entry = entries_.at(ticket);
  unpark(ticket, entry, held);
  const HeldRange& wanted = entry.request.wanted;
  const HeldRange* conflict = held.any_conflict(wanted);
  CHECK_INVARIANT(conflict != nullptr);
  const std::uint64_t byte = roundest_byte(
      {std::max(wanted.range.first, conflict->range.first), std::min(wanted.range.last, conflict->range.last)});
  entry.parked_at = byte;
  by_byte_.emplace(wanted.mode, byte, ticket);
  by_owner_and_byte_.emplace(wanted.owner, wanted.mode, byte, ticket);
}

void RangeQueue::remove(Ticket ticket, const RangeTable& held) {
  const auto found = entries_.find(ticket);
  CHECK_INVARIANT(found != entries_.end());
  unpark(ticket, found->second, held);
  const WaitingRange& request = found->second.request;
  by_operation_.erase({request.wanted.owner.node, request.operation, ticket});
  entries_.erase(found);
}

/// A request that was due hands that on to the next one at its byte.
void RangeQueue::unpark(Ticket ticket, Entry& entry, const RangeTable& held) {
  const bool was_due = due_.erase(ticket) != 0;
  if (!entry.parked_at) return;
  const std::uint64_t byte = *entry.parked_at;
  const HeldRange& wanted = entry.request.wanted;
  entry.parked_at.reset();
  by_byte_.erase({wanted.mode, byte, ticket});
  by_owner_and_byte_.erase({wanted.owner, wanted.mode, byte, ticket});
  if (was_due) wake(wanted.mode, {byte, byte}, held);
}

void RangeQueue::weakened(Range bytes, const RangeTable& held) {
  wake(RangeMode::read, bytes, held);
  wake(RangeMode::write, bytes, held);
}

void RangeQueue::wake(RangeMode mode, Range bytes, const RangeTable& held) {
  for (std::uint64_t from = bytes.first; from <= bytes.last;) {
    const auto oldest = by_byte_.lower_bound({mode, from, 0});
    if (oldest == by_byte_.end()) return;
    const auto& [its_mode, byte, ticket] = *oldest;
    if (its_mode != mode || byte > bytes.last) return;
    const RangeCover cover = held.excluding(mode, byte);
    if (cover.furthest == nullptr) {
      due_.insert(ticket);
      from = byte + 1;
    } else if (cover.of_another != nullptr) {
      // Two owners exclude everybody.
      from = cover.of_another->range.last + 1;
    } else {
      // An owner does not exclude its own requests.
      wake_owner(cover.furthest->owner, mode, {byte, std::min(cover.furthest->range.last, bytes.last)});
      from = cover.furthest->range.last + 1;
    }
  }
}

void RangeQueue::wake_owner(const RangeOwner& owner, RangeMode mode, Range bytes) {
  for (std::uint64_t from = bytes.first; from <= bytes.last;) {
    const auto oldest = by_owner_and_byte_.lower_bound({owner, mode, from, 0});
    if (oldest == by_owner_and_byte_.end()) return;
    const auto& [its_owner, its_mode, byte, ticket] = *oldest;
    if (its_owner != owner || its_mode != mode || byte > bytes.last) return;
    due_.insert(ticket);
    from = byte + 1;
  }
}

}  // namespace corral::dlm
