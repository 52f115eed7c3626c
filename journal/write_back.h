/// Writing committed block states to their places (GFS2's AIL): what keeps the log's tail moving.
///
/// Every flush that committed states makes a Checkpoint. A state that is committed again before it was written in place
/// moves to the newer checkpoint. A checkpoint whose states are all in place is done; the tail may move to the oldest
/// one that is not done once the device was flushed.
///
/// A state that a full thin pool refuses leaves its checkpoint, and holds the tail together with all other refused
/// states. The journal logs them again when the tail must pass, so they block only the glocks that they belong to.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <vector>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/result.h"
#include "journal/block_cache.h"
#include "journal/log_format.h"

namespace corral {

/// The states that one flush committed.
struct Checkpoint {
  std::uint64_t set = 0;
  std::uint32_t log_block = 0;   ///< where its log blocks begin: the tail while it is the oldest
  std::vector<BlockRef> blocks;  ///< as committed; those whose checkpoint is another by now do not count
  std::size_t outstanding = 0;   ///< blocks whose newest committed state is this one's and not in place
};

class WriteBack {
 public:
  WriteBack(Executor& executor, BlockCache& cache);
  ~WriteBack();

  /// The states have just been committed from log block `log_block` on.
  void add(std::uint64_t set, std::uint32_t log_block, std::vector<LoggedState> states);
  /// The block was freed: its states are not written any more.
  void forget(Block& block);
  /// Log block of the oldest checkpoint that is not done, or nullopt if all are.
  std::optional<std::uint32_t> tail();
  /// Set of the oldest checkpoint that is not done, or nullopt if all are.
  std::optional<std::uint64_t> oldest_set();
  /// Writes the states of checkpoints up to `last_set`, oldest first, in disk order within a batch; those being written
  /// already are waited for. Not flushed. The first device error ends it, unless that is a full pool.
  Task<Result<>> write(std::uint64_t last_set) { return write_to(cache_.device(), last_set); }
  /// The same while nobody waits for it. A concurrent write() takes over the blocks that have not been started.
  Task<Result<>> write_in_background(std::uint64_t last_set) {
    return write_to(cache_.device().background(), last_set);
  }
  /// The same as write() for these blocks alone.
  Task<Result<>> write_only(std::vector<BlockNo> numbers);
  /// Waits until no freed block is being written: before a commit that lets freed blocks be used again.
  Task<void> freed_written();
  /// Forgets everything, unwritten (the journal has failed).
  void abandon();

  const std::map<BlockNo, BlockRef>& refused() const { return refused_blocks_; }
  bool has_refused(const BlockOwner* owner) const;
  /// True if only refused states keep the tail from moving.
  bool refused_hold_tail();
  /// The commit of this set will contain all refused blocks.
  void relogged(std::uint64_t set, std::uint32_t log_block);
  /// Writes refused states until the pool refuses one again, which is no error.
  Task<Result<>> retry_refused();

  std::uint64_t written() const { return written_; }
  /// How many blocks write(last_set) would wait for.
  std::size_t unwritten_up_to(std::uint64_t last_set) const;
  /// Whether the block's place on the device has its newest state, flushed or not.
  bool is_in_place(BlockNo number) const;

 private:
  struct Write {
    BlockRef block;
    BlockBytesRef state;
  };
  std::vector<Write> next_batch(std::uint64_t last_set);
  Task<Result<>> write_to(Device& device, std::uint64_t last_set);
  Task<Result<>> write_batch(Device& device, std::vector<Write> batch);
  static std::vector<Write> next_run(std::span<Write>& batch);
  Task<void> write_run(Device& device, std::vector<Write> run, Result<>& result);
  void in_place(Block& block, const BlockBytesRef& state);
  void pop_done();
  void refuse(Block& block, const BlockBytesRef& state);
  void leave_checkpoint(Block& block);
  const Checkpoint* oldest();

  Executor& executor_;
  BlockCache& cache_;
  std::deque<std::unique_ptr<Checkpoint>> checkpoints_;
  Checkpoint refused_;  ///< the oldest place in the log that a refused state needs; its `blocks` stay empty
  std::map<BlockNo, BlockRef> refused_blocks_;
  Signal progress_;
  std::uint64_t freed_writing_ = 0;
  std::uint64_t written_ = 0;
};

}  // namespace corral
