/// The requests that wait for byte ranges of one file, at its master. A pure data structure.
///
/// After each change, the master grants the oldest request that no held range excludes, until there is none. Examining
/// every request each time would take quadratic time. So a request is *parked* at one byte of its range on which
/// another owner excludes it, and becomes *due* for examination only when a lock on that byte is weakened. Requests for
/// one mode at one byte become due one after the other, and the rest stay parked as soon as the byte is taken again.
///
/// Invariant: of the requests that are parked at a byte and are not excluded on it, the oldest is due.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <tuple>

#include "base/clock.h"
#include "dlm/message.h"
#include "dlm/range_table.h"

namespace corral::dlm {

struct WaitingRange {
  HeldRange wanted;
  RangeAction action;
  std::uint64_t operation;
  Time since;
};

/// `held` is always the same file's table.
class RangeQueue {
 public:
  /// Numbers the requests in order of arrival.
  using Ticket = std::uint64_t;
  struct Entry {
    WaitingRange request;
    std::optional<std::uint64_t> parked_at;
  };

  bool empty() const { return entries_.empty(); }
  std::size_t size() const { return entries_.size(); }
  const std::map<Ticket, Entry>& entries() const { return entries_; }
  std::optional<Ticket> find(Member node, std::uint64_t operation) const;

  /// The new request is due.
  Ticket add(const WaitingRange& request);
  /// The oldest request that is due. The caller must park or remove it.
  std::optional<Ticket> next_due() const;
  /// A held range must exclude the request.
  void park(Ticket ticket, const RangeTable& held);
  void remove(Ticket ticket, const RangeTable& held);
  /// Must follow every change that has weakened or released locks on these bytes.
  void weakened(Range bytes, const RangeTable& held);

 private:
  void unpark(Ticket ticket, Entry& entry, const RangeTable& held);
  void wake(RangeMode mode, Range bytes, const RangeTable& held);
  void wake_owner(const RangeOwner& owner, RangeMode mode, Range bytes);

  std::map<Ticket, Entry> entries_;
  std::set<std::tuple<Member, std::uint64_t, Ticket>> by_operation_;
  std::set<std::tuple<RangeMode, std::uint64_t, Ticket>> by_byte_;
  std::set<std::tuple<RangeOwner, RangeMode, std::uint64_t, Ticket>> by_owner_and_byte_;
  std::set<Ticket> due_;
  Ticket next_ticket_ = 0;
};

}  // namespace corral::dlm
