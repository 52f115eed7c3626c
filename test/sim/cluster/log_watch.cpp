#include "test/sim/cluster/log_watch.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/ondisk/validate.h"
#include "test/sim/cluster/trace.h"

namespace corral::sim {

using namespace ondisk;

void LogWatch::set_journals(std::vector<JournalMap> journals, const Geometry& geometry) {
  journals_ = std::move(journals);
  geometry_ = geometry;
}

std::optional<LogWatch::JournalBlock> LogWatch::journal_block_at(std::uint64_t offset_bytes) const {
  if (!geometry_) return std::nullopt;
  const BlockNo block(offset_bytes >> geometry_->block_shift());
  for (std::uint32_t id = 0; id < journals_.size(); ++id) {
    for (const JournalMap::Extent& extent : journals_[id].extents()) {
      if (block >= extent.start && block < extent.start + extent.length)
        return JournalBlock{JournalId(id), extent.first + static_cast<std::uint32_t>(block - extent.start)};
    }
  }
  return std::nullopt;
}

void LogWatch::complain(BlockNo block) const {
  violation(
      fmt::format("metadata block {} is in its place before the log entry that has this state is stable", block.value));
}

void LogWatch::write_begins(NexusId nexus, const DiskOperation& write) {
  if (!geometry_ || write.kind != DiskOperation::Kind::write) return;
  Writer& writer = writers_[nexus];
  if (const auto place = journal_block_at(write.offset_bytes))
    write_header(writer, journals_[place->journal.value], place->block, write);
  else
    write_in_place(writer, write);
}

void LogWatch::write_in_place(Writer& writer, const DiskOperation& write) {
  const std::uint64_t size = geometry_->block_size();
  if (write.offset_bytes % size != 0) return;
  for (std::uint64_t at = 0; at + size <= write.data.size(); at += size) {
    const auto bytes = std::span(write.data).subspan(at, size);
    const BlockNo block((write.offset_bytes + at) >> geometry_->block_shift());
    writer.unknown.erase(block);
    if (view<MetaHeader>(bytes).magic != kMagic) continue;
    const StateHash state = digest(bytes, block.value);
    // Or committed by the node whose journal is replayed.
    if (std::ranges::any_of(writers_, [state](const auto& any) { return any.second.committed.contains(state); }))
      continue;
    if (std::ranges::find(writer.logged, state) != writer.logged.end()) return complain(block);
    writer.unknown[block] = state;
  }
}

/// Log blocks are looked at when their header is written.
void LogWatch::write_header(Writer& writer, const JournalMap& journal, std::uint32_t block,
                            const DiskOperation& write) {
  if (write.data.size() != geometry_->block_size() || !has_meta_type(write.data, MetaType::log_header)) return;
  // That of a replay ends another life's log.
  if ((view<LogHeader>(write.data).flags & kLogHeadRecovery) != 0) return;
  // A node that has unmounted may merge a dead node's statfs deltas through another journal (journal/offline/totals.h).
  if (writer.journal != &journal) writer.next.reset();
  writer.journal = &journal;
  writer.header = write.number;
  writer.behind_header = (block + 1) % journal.size_blocks();
  writer.logged.clear();
  if (writer.next && *writer.next != block) read_log(writer, journal, block);
}

void LogWatch::read_log(Writer& writer, const JournalMap& journal, std::uint32_t block) {
  JournalHead head;
  head.block = block;
  head.tail = *writer.next;
  LogScan scan(*geometry_, head, journal.size_blocks());
  std::vector<std::byte> bytes(geometry_->block_size());
  const auto read = [&](std::uint32_t log_offset) {
    const BlockNo place = journal.block_at((*writer.next + log_offset) % journal.size_blocks());
    disk_.contents().read(geometry_->offset_bytes(place), bytes);
  };
  for (std::uint32_t i = 0; i < scan.active_blocks(); ++i) {
    read(i);
    if (!scan.add(bytes)) return;  // what is wrong with a log shows when it is replayed
  }
  const auto plan = std::move(scan).finish(
      WritableBlocks(disk_.geometry().size_bytes >> geometry_->block_shift(), *geometry_, journals_));
  if (!plan) return;
  for (const LoggedBlock& logged : plan->blocks) {
    if (logged.journaled_data) continue;
    read(logged.log_offset);
    const StateHash state = digest(bytes, logged.place.value);
    const auto early = writer.unknown.find(logged.place);
    if (early != writer.unknown.end() && early->second == state) complain(logged.place);
    writer.logged.push_back(state);
  }
}

void LogWatch::write_ended(NexusId nexus, const DiskOperation& write) {
  const auto found = writers_.find(nexus);
  if (found == writers_.end() || found->second.header != write.number || write.kind != DiskOperation::Kind::write)
    return;
  Writer& writer = found->second;
  writer.committed.insert(writer.logged.begin(), writer.logged.end());
  writer.logged.clear();
  writer.next = writer.behind_header;
  writer.header.reset();
}

void LogWatch::read(NexusId nexus, std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  const auto found = writers_.find(nexus);
  if (found == writers_.end() || found->second.unknown.empty()) return;
  auto& unknown = found->second.unknown;
  const auto begin = unknown.lower_bound(BlockNo(offset_bytes >> geometry_->block_shift()));
  const auto end = unknown.lower_bound(
      BlockNo((offset_bytes + length_bytes + geometry_->block_size() - 1) >> geometry_->block_shift()));
  unknown.erase(begin, end);
}

}  // namespace corral::sim
