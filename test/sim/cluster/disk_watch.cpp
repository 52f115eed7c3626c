#include "test/sim/cluster/disk_watch.h"

#include <algorithm>
#include <charconv>
#include <utility>

#include <fmt/format.h>

#include "fs/snapshot/chunks.h"

namespace corral::sim {

namespace {
/// For so long a node that is about to read a journal may not notice that the target has restarted.
constexpr Duration kUnnoticed = std::chrono::milliseconds(500);
}  // namespace

DiskWatch::DiskWatch(SimulatedDisk& disk, Trace& trace) : disk_(disk), trace_(trace), log_watch_(disk) {
  log_watch_.violation = [this](const std::string& what) { violation(what); };
  disk_.set_watcher(this);
}

void DiskWatch::add_nexus(NexusId nexus, LifeId life, std::string node) {
  readers_.erase(node);
  nexuses_[nexus] = {.life = life, .node = std::move(node)};
}

void DiskWatch::logged(const std::string& node, std::string_view line) {
  constexpr std::string_view kJournal = "jid=";
  const std::size_t at = line.find(kJournal);
  if (at == std::string_view::npos) return;
  JournalId journal;
  const char* end = line.data() + line.size();
  const std::string_view event(std::from_chars(line.data() + at + kJournal.size(), end, journal.value).ptr, end);
  Reader& reader = readers_[node][journal];
  if (event.starts_with(": Looking at journal")) reader.is_searching = true;
  if (event.starts_with(": Failed")) reader.is_searching = false;
  if (!event.starts_with(": Journal head lookup")) return;
  has_seen_replay_ |= std::exchange(reader.is_searching, false);
  // The head may be known from a search of all journals at once.
  if (const std::optional<Look> look = std::exchange(reader.last, {})) begin_replay(node, journal, *look);
}

NexusId DiskWatch::nexus_of(LifeId life) const {
  const auto found = std::ranges::find_if(nexuses_, [life](const auto& entry) { return entry.second.life == life; });
  CHECK_INVARIANT(found != nexuses_.end());
  return found->first;
}

void DiskWatch::mounted(LifeId life, JournalId journal) {
  const NexusId nexus = nexus_of(life);
  // Each mount looks at its journal. If logged() missed that, it would miss the replays too.
  CHECK_INVARIANT(has_seen_replay_);
  owners_[journal] = nexus;
  nexuses_[nexus].may_write = disk_.reservations().may_write(nexus);
}

bool DiskWatch::writes_again(LifeId life) {
  const NexusId id = nexus_of(life);
  Nexus& nexus = nexuses_[id];
  const bool reserved = disk_.reservations().reservation().type != ReservationType::none;
  if (nexus.may_write || nexus.replayed || !reserved || !disk_.reservations().may_write(id)) return false;
  return nexus.may_write = true;
}

void DiskWatch::unmounted(LifeId life) {
  std::erase_if(owners_, [nexus = nexus_of(life)](const auto& entry) { return entry.second == nexus; });
}

void DiskWatch::left(LifeId life) {
  nexuses_[nexus_of(life)].may_write = false;
}

void DiskWatch::power_lost() {
  owners_.clear();
  for (auto& [id, nexus] : nexuses_)
    nexus.may_write = false;
}

std::string_view DiskWatch::node_of(NexusId nexus) const {
  const auto found = nexuses_.find(nexus);
  return found == nexuses_.end() ? std::string_view("-") : found->second.node;
}

void DiskWatch::disk_event(const DiskEvent& event) {
  const DiskOperation& operation = *event.operation;
  static constexpr std::string_view kKinds[] = {"write", "flush", "discard"};
  static constexpr std::string_view kSteps[] = {"begins", "ends", "fails"};
  const auto number = operation.number;
  const std::string_view kind = kKinds[static_cast<std::size_t>(operation.kind)];
  const std::string_view step = kSteps[static_cast<std::size_t>(event.kind)];
  if (event.kind == DiskEvent::Kind::begin && operation.kind != DiskOperation::Kind::flush) {
    trace_.line(node_of(operation.nexus), "disk", "{} {} begins: {} bytes at {}{}, contents {:016x}", kind, number,
                operation.length_bytes, operation.offset_bytes,
                operation.mode == WriteMode::write_through ? " through" : "", digest(operation.data));
  } else {
    trace_.line(node_of(operation.nexus), "disk", "{} {} {}", kind, number, step);
  }
  if (event.kind == DiskEvent::Kind::begin) log_watch_.write_begins(operation.nexus, operation);
  if (event.kind == DiskEvent::Kind::end) log_watch_.write_ended(operation.nexus, operation);
  if (operation.kind == DiskOperation::Kind::flush || event.kind == DiskEvent::Kind::begin) return;
  ++writes_;
  const auto nexus = nexuses_.find(operation.nexus);
  if (nexus != nexuses_.end() && nexus->second.replayed) {
    violation(fmt::format("a {} of {} bytes at {} by node {} (life {}) lands after replay of its journal has begun",
                          kind, operation.length_bytes, operation.offset_bytes, nexus->second.node,
                          nexus->second.life));
  }
}

void DiskWatch::disk_read(std::uint64_t offset_bytes, std::uint64_t length_bytes, NexusId nexus) {
  // Nothing uses less than a block. Such a read only tests the path beside a failed one (base/disk/bad_sectors.h).
  if (length_bytes < block_bytes_) return;
  if (expects_snapshots && (offset_bytes | length_bytes) % snapshot::kChunkBytes == 0) return;
  log_watch_.read(nexus, offset_bytes, length_bytes);
  const auto place = log_watch_.journal_block_at(offset_bytes);
  if (!place) return;
  const JournalId journal = place->journal;
  const std::string node(node_of(nexus));
  Reader& reader = readers_[node][journal];
  reader.last.reset();
  const auto owner = owners_.find(journal);
  if (owner == owners_.end() || owner->second == nexus) return;
  // Sent long ago by a node that was fenced since: whatever it reads it can do nothing with it.
  if (!disk_.reservations().may_write(nexus)) return;
  const Look look{.owner = owner->second, .was_early = may_write(owner->second)};
  if (reader.is_searching)
    begin_replay(node, journal, look);
  else
    reader.last = look;
}

void DiskWatch::begin_replay(const std::string& node, JournalId journal, Look look) {
  Nexus& victim = nexuses_[look.owner];
  if (std::exchange(victim.replayed, true)) return;
  trace_.line(node, "disk", "reads journal {} of node {}, life {}", journal.value, victim.node, victim.life);
  if (!look.was_early) return;
  violation(fmt::format("node {} reads journal {} of node {} (life {}), which can still write", node, journal.value,
                        victim.node, victim.life));
}

/// A fenced node counts as such for a moment after the target has forgotten it: a node that has just made sure of the
/// fencing cannot know yet. That nothing of the fenced one lands is looked at all the same.
bool DiskWatch::may_write(NexusId victim) const {
  const Nexus& nexus = nexuses_.at(victim);
  if (nexus.ended || !disk_.reservations().may_write(victim)) return false;
  return nexus.may_write || !unreserved_since_ || trace_.elapsed() - *unreserved_since_ > kUnnoticed;
}

void DiskWatch::reservations_changed(NexusId by) {
  if (disk_.reservations().reservation().type != ReservationType::none) {
    unreserved_since_.reset();
  } else if (!unreserved_since_) {
    unreserved_since_ = trace_.elapsed();
  }
  for (auto& [id, nexus] : nexuses_) {
    const bool could = nexus.may_write;
    if (!could || disk_.reservations().may_write(id)) continue;
    nexus.may_write = false;
    trace_.line(node_of(by), "fence", "node {}, life {}, can write no more", nexus.node, nexus.life);
    on_fenced(nexus.life);
  }
}

}  // namespace corral::sim
