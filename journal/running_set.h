/// The transactions since the last commit began: what they have changed, together, and what those that are open may
/// change yet. They all commit with the next one, so this says how much of the log that will take.
#pragma once

#include <cstddef>
#include <cstdint>
#include <set>
#include <vector>

#include "base/result.h"
#include "base/sync.h"
#include "base/task.h"
#include "journal/block_cache.h"

namespace corral {

/// File data that must be on the disk before the transactions that point to it commit (data=ordered).
class OrderedData {
 public:
  virtual ~OrderedData() = default;
  /// Writes all data that transactions ended so far refer to; called once per commit it was named for.
  virtual Task<Result<>> write_ordered() = 0;

 private:
  friend class RunningSet;
  std::uint64_t ordered_in_ = 0;  ///< set of transactions that names it already
};

/// Upper bounds of what a transaction will change; exceeding them is a bug (checked).
struct TransactionSize {
  std::uint32_t blocks = 0;   ///< distinct blocks modified
  std::uint32_t revokes = 0;  ///< blocks freed with free_block()
};

class RunningSet {
 public:
  explicit RunningSet(Executor& executor) : all_ended_(executor) {}

  /// Sets are numbered from 1 on.
  std::uint64_t number() const { return number_; }
  /// Nothing is to be committed.
  bool empty() const { return metadata_ + journaled_data_ == 0 && revokes_.empty() && ordered_.empty(); }
  /// Log blocks of this set, with its header, if a transaction of that size is added.
  std::uint32_t log_blocks(const ondisk::Geometry& geometry, TransactionSize more = {}) const;

  void begin_transaction(TransactionSize size);
  /// `unused`: what is left of its size.
  void end_transaction(TransactionSize unused);
  bool any_open() const { return open_ != 0; }
  /// Returns when none is open.
  Task<void> wait_until_ended();

  // By an open transaction, out of its size

  /// The block is changed for the first time in this set. Returns its place.
  std::size_t add(Block& block, bool journaled_data);
  /// The block at that place was freed: none of its states is logged.
  void drop(std::size_t place, bool journaled_data);
  void revoke(BlockNo number);
  void order(OrderedData& data);

  /// Pinned ones; null where the block was freed again.
  const std::vector<BlockRef>& blocks() const { return blocks_; }

  struct Changes {
    std::uint64_t set = 0;
    std::vector<BlockRef> blocks;  ///< null where the block was freed again
    std::vector<BlockNo> revokes;
    std::vector<OrderedData*> ordered;
  };
  /// Ends the set, with no transaction open; the next one begins, empty.
  Changes set_aside();

 private:
  std::uint64_t number_ = 1;
  std::vector<BlockRef> blocks_;
  std::size_t metadata_ = 0;
  std::size_t journaled_data_ = 0;
  std::set<BlockNo> revokes_;
  std::vector<OrderedData*> ordered_;
  std::uint32_t open_ = 0;     ///< transactions
  TransactionSize open_size_;  ///< what they may still change
  Signal all_ended_;
};

}  // namespace corral
