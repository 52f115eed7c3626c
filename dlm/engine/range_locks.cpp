#include "dlm/engine/range_locks.h"

#include <utility>

#include "base/check.h"

namespace corral::dlm {

std::uint64_t RangeLocks::begin(const ResourceName& name, RangeAction action, HeldRange wanted) {
  CHECK_INVARIANT(wanted.owner.node == node_.self && wanted.range.first <= wanted.range.last);
  const std::uint64_t number = next_operation_++;
  Operation& operation = operations_[number];
  operation = {name, action, wanted};
  ++own_[name].operations;
  if (node_.running()) send(number, operation);
  return number;
}

void RangeLocks::send(std::uint64_t number, Operation& operation) {
  auto master = resources_.master_of(operation.name);
  CHECK_INVARIANT(master.has_value());
  operation.sent = true;
  operation.ever_sent = true;
  node_.post(*master, RangeRequest{number, operation.action, operation.wanted, operation.name});
  if (operation.cancel) node_.post(*master, RangeCancel{number, operation.name});
}

void RangeLocks::cancel(std::uint64_t number) {
  auto found = operations_.find(number);
  if (found == operations_.end() || found->second.cancel) return;
  Operation& operation = found->second;
  operation.cancel = true;
  waits_.erase({operation.wanted.owner, number});
  if (!operation.ever_sent) {
    finish(number, {EINTR, {}});
  } else if (operation.sent) {
    auto master = resources_.master_of(operation.name);
    CHECK_INVARIANT(master.has_value());
    node_.post(*master, RangeCancel{number, operation.name});
  }
}

void RangeLocks::change_own(RangeTable& held, const HeldRange& wanted, bool weaken_only) {
  const std::size_t before = held.size();
  if (weaken_only)
    held.weaken(wanted);
  else
    held.set(wanted);
  std::size_t& count = ranges_held_[wanted.owner];
  count = count + held.size() - before;
  if (count == 0) ranges_held_.erase(wanted.owner);
}

void RangeLocks::finish(std::uint64_t number, RangeOutcome outcome) {
  auto node = operations_.extract(number);
  CHECK_INVARIANT(!node.empty());
  const Operation& operation = node.mapped();
  waits_.erase({operation.wanted.owner, number});
  OwnFile& file = own_.at(operation.name);
  if (operation.action != RangeAction::test) {
    if (outcome.error == 0) {
      change_own(file.held, operation.wanted, false);
    } else if (operation.ever_sent && operation.wanted.owner.kind == RangeOwnerKind::flock) {
      change_own(file.held, {operation.wanted.owner, 0, RangeMode::unlocked, operation.wanted.range}, false);
    }
  }
  --file.operations;
  if (file.operations == 0 && file.held.empty()) own_.erase(operation.name);
  node_.act(RangeCompleteAction{number, outcome});
}

void RangeLocks::handle(Member from, const RangeReply& reply) {
  auto found = operations_.find(reply.operation);
  if (found == operations_.end() || !found->second.sent)
    return node_.fault(from, "replies about a range that was not requested");
  Operation& operation = found->second;
  switch (reply.code) {
    case RangeCode::queued:
      note_queued(reply.operation, operation);
      break;
    case RangeCode::done:
      finish(reply.operation, {});
      break;
    case RangeCode::conflict:
      if (operation.action == RangeAction::test) {
        finish(reply.operation, {0, reply.conflict});
      } else {
        finish(reply.operation, {EAGAIN, {}});
      }
      break;
    case RangeCode::cancelled:
      finish(reply.operation, {operation.deadlocked ? EDEADLK : EINTR, {}});
      break;
    case RangeCode::no_room:
      finish(reply.operation, {ENOLCK, {}});
      break;
  }
}

/// A recovery adds no wait and no lock, so an operation that is queued again needs no second search.
void RangeLocks::note_queued(std::uint64_t number, Operation& operation) {
  const RangeOwner& owner = operation.wanted.owner;
  const bool takes_part = operation.action == RangeAction::set_or_wait && owner.kind == RangeOwnerKind::record;
  if (std::exchange(operation.queued, true) || !takes_part || operation.cancel) return;
  // Nobody waits for an owner that holds nothing.
  if (ranges_held_.contains(owner))
    node_.act(RangeWaitsAction{number});
  else
    waits_.emplace(owner, number);
}

/// A breadth-first search, so the cycle is a shortest one.
std::vector<std::uint64_t> RangeLocks::find_deadlock(std::uint64_t number) {
  const auto found = operations_.find(number);
  if (found == operations_.end() || found->second.cancel || found->second.exempt) return {};
  Operation& start = found->second;
  waits_.emplace(start.wanted.owner, number);
  const std::uint64_t search = ++searches_;
  start.reached_from = 0;
  std::vector<std::uint64_t> reached = {number};
  std::vector<RangeOwner> holders = own_.at(start.name).held.conflicting_owners(start.wanted);
  for (std::size_t next = 0; next < reached.size(); ++next) {
    const std::uint64_t from = reached[next];
    if (from != number) {
      const Operation& waits = operations_.at(from);
      holders.clear();
      own_.at(waits.name).held.sweep_conflicts(search, waits.wanted, holders);
    }
    for (const RangeOwner& holder : holders) {
      if (holder == start.wanted.owner) return way_back(from);
      for (auto wait = waits_.lower_bound({holder, 0}); wait != waits_.end() && wait->first == holder; ++wait) {
        Operation& other = operations_.at(wait->second);
        // All operations of an owner are reached together.
        if (std::exchange(other.reached_in, search) == search) break;
        other.reached_from = from;
        reached.push_back(wait->second);
      }
    }
  }
  return {};
}

/// The operations through which the last search has reached `last`, with both ends.
std::vector<std::uint64_t> RangeLocks::way_back(std::uint64_t last) const {
  std::vector<std::uint64_t> way;
  for (std::uint64_t at = last; at != 0; at = operations_.at(at).reached_from)
    way.push_back(at);
  return way;
}

void RangeLocks::exempt_from_deadlock(std::uint64_t number) {
  Operation& operation = operations_.at(number);
  operation.exempt = true;
  waits_.erase({operation.wanted.owner, number});
}

void RangeLocks::end_deadlock(std::uint64_t number) {
  operations_.at(number).deadlocked = true;
  cancel(number);
}

void RangeLocks::stop() {
  for (auto& [number, operation] : operations_)
    operation.sent = false;
}

std::size_t RangeLocks::forget_mastered_file() {
  if (mastered_.empty()) return 0;
  const File& file = mastered_.begin()->second;
  const std::size_t ranges = file.table.size() + file.waiting.size();
  mastered_.erase(mastered_.begin());
  return 1 + ranges;
}

void RangeLocks::begin_report() {
  last_reported_.reset();
  // A master that is gone may have granted the operation and told others so: from now on no more is held than that
  // leaves.
  for (const auto& [number, operation] : operations_) {
    RangeTable& held = own_.at(operation.name).held;
    if (!operation.ever_sent || operation.action == RangeAction::test || held.has(operation.wanted)) continue;
    HeldRange least = operation.wanted;
    // A flock loses its old mode first.
    if (least.owner.kind == RangeOwnerKind::flock) least.mode = RangeMode::unlocked;
    if (least.mode != RangeMode::write) change_own(held, least, true);
  }
}

/// No operation is granted during a recovery, so the ranges stay as begin_report() has left them.
std::size_t RangeLocks::report_next_file() {
  const auto next = last_reported_ ? own_.upper_bound(*last_reported_) : own_.begin();
  if (next == own_.end()) return 0;
  const auto& [name, file] = *next;
  last_reported_ = name;
  const auto master = resources_.master_of(name);
  for (const HeldRange& range : file.held.held()) {
    CHECK_INVARIANT(master.has_value());
    node_.post(*master, RangeReport{range, name});
  }
  return 1 + file.held.size();
}

void RangeLocks::resume() {
  // In order of being asked for; the numbers first, since what is sent to this node itself may end at once.
  std::vector<std::uint64_t> numbers;
  numbers.reserve(operations_.size());
  for (const auto& [number, operation] : operations_)
    numbers.push_back(number);
  for (std::uint64_t number : numbers) {
    auto found = operations_.find(number);
    if (found != operations_.end() && !found->second.sent) send(number, found->second);
  }
}

void RangeLocks::fail_all(int error) {
  while (!operations_.empty())
    finish(operations_.begin()->first, {error, {}});
}

// The master's side.

void RangeLocks::File::set(const HeldRange& wanted) {
  if (const std::optional<Range> weakened = table.set(wanted)) waiting.weakened(*weakened, table);
}

void RangeLocks::handle(Member from, const RangeRequest& request) {
  const HeldRange& wanted = request.wanted;
  if (resources_.master_of(request.name) != node_.self || wanted.owner.node != from)
    return node_.fault(from, "asks for a range of a file that is not mastered here, or for another node");
  File& file = mastered_[request.name];
  const bool flock = wanted.owner.kind == RangeOwnerKind::flock;
  if (flock && request.action != RangeAction::test && !file.table.has(wanted)) {
    file.set({wanted.owner, 0, RangeMode::unlocked, wanted.range});
    grant_waiting(request.name, file);
  }
  const WaitingRange asked{wanted, request.action, request.operation, node_.clock.recent()};
  if (auto reply = decide(request.name, file, asked)) {
    node_.post(from, *reply);
    if (request.action != RangeAction::test) grant_waiting(request.name, file);
  } else if (file.table.size() + file.waiting.size() >= node_.limits.ranges_per_file) {
    node_.post(from, RangeReply{request.operation, RangeCode::no_room, {}});
  } else {
    const RangeQueue::Ticket ticket = file.waiting.add(asked);
    if (!resources_.blocked(request.name)) file.waiting.park(ticket, file.table);
    node_.post(from, RangeReply{request.operation, RangeCode::queued, {}});
  }
  forget_if_empty(request.name);
}

/// Does what is asked if that is possible now, and says so; nothing while it has to wait.
std::optional<RangeReply> RangeLocks::decide(const ResourceName& name, File& file, const WaitingRange& asked) {
  const HeldRange& wanted = asked.wanted;
  const bool changes = asked.action != RangeAction::test;
  const RangeReply done{asked.operation, RangeCode::done, {}};
  if (changes && file.table.has(wanted)) return done;
  const bool locks = wanted.mode != RangeMode::unlocked;
  if (locks && resources_.blocked(name)) return std::nullopt;
  if (auto conflict = file.table.conflict(wanted)) {
    if (asked.action == RangeAction::set_or_wait) return std::nullopt;
    return RangeReply{asked.operation, RangeCode::conflict, *conflict};
  }
  if (changes && locks && file.table.size() >= node_.limits.ranges_per_file)
    return RangeReply{asked.operation, RangeCode::no_room, {}};
  if (changes) file.set(wanted);
  return done;
}

void RangeLocks::handle(Member from, const RangeCancel& cancel) {
  auto file = mastered_.find(cancel.name);
  if (file == mastered_.end()) return;
  const std::optional<RangeQueue::Ticket> ticket = file->second.waiting.find(from, cancel.operation);
  // Not there: it was answered before.
  if (!ticket) return;
  node_.post(from, RangeReply{cancel.operation, RangeCode::cancelled, {}});
  file->second.waiting.remove(*ticket, file->second.table);
  forget_if_empty(cancel.name);
}

void RangeLocks::handle(Member from, const RangeReport& report) {
  const bool sound = resources_.master_of(report.name) == node_.self && report.held.owner.node == from &&
                     report.held.mode != RangeMode::unlocked;
  if (!sound || !restore(report))
    node_.fault(from, "reports a range that excludes another's, or of a file that is not mastered here");
}

/// False if it excludes what another owner has reported.
bool RangeLocks::restore(const RangeReport& report) {
  File& file = mastered_[report.name];
  const bool sound = !file.table.conflict(report.held);
  if (sound) file.set(report.held);
  forget_if_empty(report.name);
  return sound;
}

void RangeLocks::unblocked(const ResourceName& name) {
  auto found = mastered_.find(name);
  if (found == mastered_.end()) return;
  grant_waiting(name, found->second);
  forget_if_empty(name);
}

void RangeLocks::grant_waiting(const ResourceName& name, File& file) {
  if (!file.waiting.next_due() || resources_.blocked(name)) return;
  // A grant may be weaker than what its owner had. That makes requests due which were passed over.
  while (const std::optional<RangeQueue::Ticket> ticket = file.waiting.next_due()) {
    const WaitingRange& asked = file.waiting.entries().at(*ticket).request;
    if (const std::optional<RangeReply> reply = decide(name, file, asked)) {
      node_.post(asked.wanted.owner.node, *reply);
      file.waiting.remove(*ticket, file.table);
    } else {
      file.waiting.park(*ticket, file.table);
    }
  }
}

void RangeLocks::forget_if_empty(const ResourceName& name) {
  auto found = mastered_.find(name);
  if (found != mastered_.end() && found->second.table.empty() && found->second.waiting.empty()) mastered_.erase(found);
}

}  // namespace corral::dlm
