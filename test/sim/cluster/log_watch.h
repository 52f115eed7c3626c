/// Watches in which order a node writes: a metadata block goes to its place only when the log entry that has this state
/// is stable (write-ahead).
///
/// What a node's log holds is read from it at each header. A state that is in its place before the header that commits
/// it is on the disk came too early, whether the log had it already or only gets it later.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <unordered_set>
#include <vector>

#include "base/ondisk/geometry.h"
#include "journal/journal_map.h"
#include "journal/log_scan.h"
#include "test/support/simulated_disk.h"

namespace corral::sim {

class LogWatch {
 public:
  /// The disk outlives it.
  explicit LogWatch(const SimulatedDisk& disk) : disk_(disk) {}

  std::function<void(const std::string& what)> violation;

  /// In order of their numbers.
  void set_journals(std::vector<JournalMap> journals, const ondisk::Geometry& geometry);
  struct JournalBlock {
    JournalId journal;
    std::uint32_t block;  ///< of the journal
  };
  /// None where no journal lies at that place of the disk.
  std::optional<JournalBlock> journal_block_at(std::uint64_t offset_bytes) const;
  /// A write through the nexus, which is that of one life of one node.
  void write_begins(NexusId nexus, const DiskOperation& write);
  void write_ended(NexusId nexus, const DiskOperation& write);
  void read(NexusId nexus, std::uint64_t offset_bytes, std::uint64_t length_bytes);

 private:
  /// Of a block's number and contents.
  using StateHash = std::uint64_t;
  struct Writer {
    const JournalMap* journal = nullptr;  ///< of the last header
    std::optional<std::uint32_t> next;    ///< journal block behind the last header; empty: none was written yet
    std::unordered_set<StateHash> committed;
    std::map<BlockNo, StateHash> unknown;  ///< in its place, and neither in the log nor read from there since
    std::optional<std::uint64_t> header;   ///< number of the write that commits `logged`
    std::uint32_t behind_header = 0;       ///< journal block
    std::vector<StateHash> logged;
  };

  void write_in_place(Writer& writer, const DiskOperation& write);
  void write_header(Writer& writer, const JournalMap& journal, std::uint32_t block, const DiskOperation& write);
  void read_log(Writer& writer, const JournalMap& journal, std::uint32_t block);
  void complain(BlockNo block) const;

  const SimulatedDisk& disk_;
  std::vector<JournalMap> journals_;
  std::optional<ondisk::Geometry> geometry_;
  std::map<NexusId, Writer> writers_;
};

}  // namespace corral::sim
