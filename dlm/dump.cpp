#include "dlm/dump.h"

#include <algorithm>

#include <fmt/format.h>

#include "dlm/engine.h"

namespace corral::dlm {

namespace {

/// A file's waiters share this many entries of `waits_for`. Complete lists would grow with holders times waiters.
constexpr std::size_t kDumpedConflicts = 4096;

bool has_waiters(const Resource& resource) {
  const auto is_pending = [](const OwnLock& lock) { return lock.pending.operation != OwnLock::Operation::none; };
  if (std::ranges::any_of(resource.owned, is_pending)) return true;
  return resource.queue && !(resource.queue->locks().converting().empty() && resource.queue->locks().waiting().empty());
}

/// Locks in the way of `waiting`: granted ones of an incompatible mode, and those ahead of it in its queue.
std::vector<LockOwner> in_the_way(const LockQueue& queue, const QueuedLock& waiting) {
  std::vector<LockOwner> owners;
  for (const LockLists::List* list : {&queue.locks().granted(), &queue.locks().converting()}) {
    for (const QueuedLock& other : *list) {
      if (&other != &waiting && !compatible(other.granted, waiting.requested)) owners.push_back(other.owner);
    }
  }
  auto add_those_ahead = [&](const LockLists::List& list) {
    for (const QueuedLock& other : list) {
      if (&other == &waiting) return;
      if (std::ranges::find(owners, other.owner) == owners.end()) owners.push_back(other.owner);
    }
  };
  add_those_ahead(queue.locks().converting());
  if (waiting.state == QueuedLock::State::waiting) add_those_ahead(queue.locks().waiting());
  return owners;
}

void dump_queue(const LockQueue& queue, Time now, DumpedResource& into) {
  into.blocked_by.assign(queue.blocked_by().begin(), queue.blocked_by().end());
  into.value = queue.value();
  for (const LockLists::List* list :
       {&queue.locks().granted(), &queue.locks().converting(), &queue.locks().waiting()}) {
    for (const QueuedLock& lock : *list) {
      DumpedLock dumped{lock.owner, {}, {}, now - lock.since, {}};
      if (lock.state != QueuedLock::State::waiting) dumped.granted = lock.granted;
      if (lock.state != QueuedLock::State::granted) {
        dumped.requested = lock.requested;
        dumped.waits_for = in_the_way(queue, lock);
      }
      into.locks.push_back(std::move(dumped));
    }
  }
}

void dump_ranges(const RangeLocks::File& file, Time now, DumpedResource& into) {
  for (const HeldRange& held : file.table.held())
    into.ranges.push_back({held, false, {}, {}});
  for (const auto& [ticket, entry] : file.waiting.entries()) {
    const WaitingRange& waiting = entry.request;
    const std::size_t share = std::max<std::size_t>(1, kDumpedConflicts / file.waiting.size());
    into.ranges.push_back(
        {waiting.wanted, true, now - waiting.since, file.table.conflicting_owners(waiting.wanted, share)});
  }
}

std::string milliseconds(Duration duration) {
  return fmt::format("{} ms", std::chrono::duration_cast<std::chrono::milliseconds>(duration).count());
}

std::string describe(const LockOwner& owner) {
  return fmt::format("{}.{}", owner.node.node.value, owner.lock.value);
}

std::string describe(const DumpedLock& lock) {
  std::string line = fmt::format("  lock {}:", describe(lock.owner));
  if (lock.granted) line += fmt::format(" granted {}", name(*lock.granted));
  if (lock.requested)
    line += fmt::format(" {} {}", lock.granted ? "converting to" : "waiting for", name(*lock.requested));
  line += fmt::format(" for {}", milliseconds(lock.since));
  for (std::size_t i = 0; i < lock.waits_for.size(); ++i)
    line += fmt::format("{}{}", i == 0 ? ", behind " : " ", describe(lock.waits_for[i]));
  return line;
}

std::string describe(const DumpedRange& dumped) {
  const HeldRange& held = dumped.range;
  std::string line = fmt::format("  range {}-{} {}: node {} process {} owner {:x}", held.range.first, held.range.last,
                                 held.mode == RangeMode::write ? "write" : "read", held.owner.node.node.value,
                                 held.process, held.owner.id);
  if (dumped.waiting) line += fmt::format(" waiting for {}", milliseconds(dumped.since));
  for (std::size_t i = 0; i < dumped.waits_for.size(); ++i)
    line += fmt::format("{}node {} owner {:x}", i == 0 ? ", behind " : ", ", dumped.waits_for[i].node.node.value,
                        dumped.waits_for[i].id);
  return line;
}

}  // namespace

std::string Dump::text() const {
  std::string text = fmt::format("lock manager of {}, view {} with {} members, {}\n", self.describe(),
                                 view.number.value, view.members.size(), state);
  for (NodeId node : unrecovered)
    text += fmt::format("journal of node {} has to be replayed\n", node.value);
  for (const DumpedResource& resource : resources) {
    text += resource.name.describe();
    text += resource.master ? fmt::format(" mastered by node {}", resource.master->node.value) : " master unknown";
    if (resource.master == self)
      text += fmt::format(", value {}{}", resource.value.sequence, resource.value.valid ? "" : " (not valid)");
    for (NodeId node : resource.blocked_by)
      text += fmt::format(", blocked until the journal of node {} is replayed", node.value);
    text += '\n';
    for (const DumpedLock& lock : resource.locks)
      text += describe(lock) + '\n';
    for (const DumpedRange& range : resource.ranges)
      text += describe(range) + '\n';
  }
  return text;
}

DumpedLock Engine::dump_owned(const OwnLock& lock) const {
  DumpedLock dumped{{node_.self, lock.id}, lock.granted, {}, {}, {}};
  if (lock.pending.operation == OwnLock::Operation::none) return dumped;
  dumped.requested = lock.pending.mode;
  dumped.since = node_.clock.now() - lock.pending.since;
  return dumped;
}

Dump Engine::dump(DumpScope scope) const {
  Dump dump{node_.self, node_.view, describe_state(), node_.deaths.unrecovered(), {}};
  for (const Resource& resource : resources_.in_order()) {
    const auto file = ranges_.mastered().find(resource.name);
    const bool has_ranges = file != ranges_.mastered().end();
    if (scope != DumpScope::all && !has_waiters(resource) && (!has_ranges || file->second.waiting.empty())) continue;
    DumpedResource dumped;
    dumped.name = resource.name;
    dumped.master = resource.family->master;
    if (resource.queue) dump_queue(*resource.queue, node_.clock.now(), dumped);
    for (const OwnLock& lock : resource.owned) {
      // Those that have not come to the master's queue yet stand at its end.
      if (!mastered_.contains({node_.self, lock.id})) dumped.locks.push_back(dump_owned(lock));
    }
    if (has_ranges) dump_ranges(file->second, node_.clock.now(), dumped);
    const bool waited_for =
        std::ranges::any_of(dumped.locks, [](const DumpedLock& lock) { return lock.requested.has_value(); }) ||
        std::ranges::any_of(dumped.ranges, &DumpedRange::waiting);
    if (scope == DumpScope::all || waited_for) dump.resources.push_back(std::move(dumped));
  }
  return dump;
}

}  // namespace corral::dlm
