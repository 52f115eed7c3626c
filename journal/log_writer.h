/// Writes the on-disk log, which is a ring of blocks. Commits are appended at the head, and a replay starts at the
/// tail.
#pragma once

#include <cstdint>
#include <span>

#include "base/async/task.h"
#include "base/disk/device.h"
#include "base/result.h"
#include "journal/journal_map.h"
#include "journal/log_format.h"

namespace corral {

class LogWriter {
 public:
  /// The position at which the log continues.
  struct Start {
    JournalId journal;
    BlockNo inode;           ///< block of the journal's dinode
    std::uint32_t head = 0;  ///< journal block of the next set
    std::uint64_t sequence = 1;
    std::uint32_t lineage = kLostLineage;
  };
  LogWriter(Executor& executor, Device& device, const ondisk::Geometry& geometry, JournalMap map, Start start);

  std::uint32_t size_blocks() const { return map_.size_blocks(); }
  std::uint32_t used_blocks() const;
  std::uint32_t head() const { return head_; }
  std::uint64_t next_sequence() const { return sequence_; }

  struct Tail {
    std::uint32_t block = 0;  ///< where a replay would start, according to the last header
    std::uint64_t set = 1;    ///< the oldest transaction set that it would find
  };
  const Tail& tail() const { return tail_; }

  /// For the marks of the next headers.
  void set_epoch(ondisk::Epoch epoch) { mark_.epoch = epoch; }
  /// Writes a set's blocks and revokes at the head, without a flush.
  Task<Result<>> write_set(std::span<const LoggedState> states, std::span<const BlockNo> revokes);
  /// Writes the commit header, write-through, after a set of that many blocks, and advances the head.
  Task<Result<>> write_header(std::uint32_t log_blocks, Tail tail, std::uint32_t flags, const LogHeaderExtras& extras);
  /// Writes a header that leaves nothing to replay. All blocks must already be in place. `next_set` is the first set
  /// after it.
  Task<Result<>> write_end(std::uint64_t next_set, std::uint32_t flags, const LogHeaderExtras& extras);

 private:
  Executor& executor_;
  Device& device_;
  const ondisk::Geometry& geometry_;
  JournalMap map_;
  JournalId journal_;
  BlockNo inode_;
  std::uint32_t head_;
  std::uint64_t sequence_;
  Tail tail_;
  LogMark mark_;
};

}  // namespace corral
