/// The running transaction set: all transactions since the last commit started, with their changes and their remaining
/// reservations. They commit together, so this determines the log space that the next commit needs.
#pragma once

#include <cstddef>
#include <cstdint>
#include <set>
#include <vector>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/result.h"
#include "journal/block_cache.h"

namespace corral {

/// File data that must be on the disk before the transactions that point to it commit (data=ordered).
class OrderedData {
 public:
  virtual ~OrderedData() = default;
  /// Writes all data that completed transactions refer to. Called once for each commit in which it is listed.
  virtual Task<Result<>> write_ordered() = 0;

 private:
  friend class RunningSet;
  std::uint64_t ordered_in_ = 0;  ///< the set in which it is already listed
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
  /// True if there is nothing to commit.
  bool empty() const { return metadata_ + journaled_data_ == 0 && revokes_.empty() && ordered_.empty(); }
  /// Log blocks of this set, with its header, if a transaction of that size is added.
  std::uint32_t log_blocks(const ondisk::Geometry& geometry, TransactionSize more = {}) const;

  void begin_transaction(TransactionSize size);
  /// `unused` is the rest of its reservation.
  void end_transaction(TransactionSize unused);
  bool any_open() const { return open_ != 0; }
  /// Returns when no transaction is open.
  Task<void> wait_until_ended();

  // Called by an open transaction, against its reservation

  /// Adds a block on its first change in this set. Returns its index.
  std::size_t add(Block& block, bool journaled_data);
  /// The block at that index was freed, so it is not logged.
  void drop(std::size_t place, bool journaled_data);
  void revoke(BlockNo number);
  void order(OrderedData& data);

  /// The pinned blocks, with null for those that were freed again.
  const std::vector<BlockRef>& blocks() const { return blocks_; }

  struct Changes {
    std::uint64_t set = 0;
    std::vector<BlockRef> blocks;  ///< null where the block was freed again
    std::vector<BlockNo> revokes;
    std::vector<OrderedData*> ordered;
  };
  /// Closes the set and starts an empty one. No transaction may be open.
  Changes set_aside();

 private:
  std::uint64_t number_ = 1;
  std::vector<BlockRef> blocks_;
  std::size_t metadata_ = 0;
  std::size_t journaled_data_ = 0;
  std::set<BlockNo> revokes_;
  std::vector<OrderedData*> ordered_;
  std::uint32_t open_ = 0;     ///< transactions
  TransactionSize open_size_;  ///< their remaining reservations
  Signal all_ended_;
};

}  // namespace corral
