/// This node's journal: transactions, group commit, write-back in place (the AIL), revokes.
///
/// Life of a change: begin() reserves log space; Transaction::modify() changes blocks in memory; the transaction ends
/// when its object is destroyed. All transactions that ended since the last flush commit together with the next one:
///   1. no new transaction starts until the open ones have ended; the states of all changed blocks are sealed and set
///   aside;
///   2. ordered file data that the transactions point to is written;
///   3. the log blocks (descriptors, block states, revokes) are written;
///   4. the device is flushed, then the log header is written through: now the set is committed.
/// After that the states are written in place in the background; when all of a flush's states are in place and the
/// device was flushed (step 4 of a later flush), the tail moves past it and its log space is free.
///
/// Rules for users: between begin() and the transaction's end nothing may be awaited but block reads (no glocks, no
/// other begin(), no flush): an open transaction holds up every commit. All blocks of one inode or resource group are
/// changed only under its exclusive glock. Freed blocks are not used again before the flush that frees them has
/// committed.
///
/// Failure: if the log cannot be written the journal fails for good: failed() is set, every later begin() and flush()
/// returns EIO, `on_failure` is told once (the filesystem withdraws).
///
/// Blocks that a full thin pool refuses in place stay in the log (write_back.h). Meanwhile empty_log(), freeze() and
/// the sync() of their owners return ENOSPC. The journal fails if it has no space to log them again.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <vector>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/ondisk/layout.h"
#include "base/result.h"
#include "journal/block_cache.h"
#include "journal/journal_map.h"
#include "journal/log_format.h"
#include "journal/log_head.h"
#include "journal/log_writer.h"
#include "journal/running_set.h"
#include "journal/write_back.h"

namespace corral {

class Journal;

/// A set of changes that is on the disk entirely or not at all after a crash. Ends when destroyed; there is no undo:
/// check everything that can fail before the first modify().
class [[nodiscard]] Transaction {
 public:
  Transaction(Transaction&& other) noexcept;
  Transaction& operator=(Transaction&&) = delete;
  ~Transaction();

  /// Bytes of the block for changing, logged with this transaction. The span is valid until the next co_await.
  std::span<std::byte> modify(Block& block);
  template <class T>
  T& modify_as(Block& block, std::size_t offset = 0) {
    return ondisk::view<T>(modify(block), offset);
  }
  /// The same for a block of a journaled-data file (no MetaHeader; escaped in the log where it looks like one).
  std::span<std::byte> modify_data(Block& block);
  /// The same for a change that fdatasync(2) may leave out: of times, but not of what the file holds.
  std::span<std::byte> modify_times(Block& block);
  /// The metadata (or journaled data) block is free from now on: its logged states are revoked, its cached bytes
  /// forgotten.
  void free_block(BlockNo number);
  /// `data` writes what this transaction points to before it commits. `data` must stay alive until the next flush is
  /// over.
  void order(OrderedData& data);

 private:
  friend class Journal;
  Transaction(Journal& journal, TransactionSize size) : journal_(&journal), unused_(size) {}
  std::span<std::byte> add(Block& block, bool journaled_data, bool times_only = false);
  void revoke(BlockNo number);

  Journal* journal_;
  TransactionSize unused_;  ///< what is left of the bounds
};

/// Counters since the mount, for status and tests.
struct JournalCounters {
  std::uint64_t transactions = 0;
  std::uint64_t flushes = 0;
  std::uint64_t logged_blocks = 0;
  std::uint64_t revokes = 0;
  std::uint64_t written_in_place = 0;
  std::uint64_t waits_for_space = 0;
};

class Journal {
 public:
  struct Options {
    JournalId id;
    BlockNo inode;                 ///< block of the journal's dinode
    std::uint32_t head_block = 0;  ///< journal block at which the next flush begins
    std::uint64_t next_sequence = 1;
    std::uint32_t lineage = kLostLineage;                 ///< of the newest header
    Duration commit_interval = std::chrono::seconds(30);  ///< longest time a change stays uncommitted (commit=)
    /// New transactions wait while a replay would read more log blocks than this, however large the journal is.
    std::uint32_t most_replayed_blocks = UINT32_MAX;
    /// Asked at every flush, when no transaction is open.
    std::function<LogHeaderExtras()> header_extras;
    /// Asked at every flush: the epoch with which its metadata blocks are sealed.
    std::function<ondisk::Epoch()> epoch = [] { return ondisk::Epoch(); };
    /// Told when the journal fails.
    std::function<void(const Error&)> on_failure;
    /// Told after every commit, when committed_set() has moved; must not wait.
    std::function<void()> on_commit;
  };

  /// The journal must be clean (replayed). Everything given must outlive it.
  Journal(Executor& executor, BlockCache& cache, JournalMap map, Options options, Logger logger);
  ~Journal();

  /// Starts background commit and write-back.
  void start();

  /// Writes a header, so that the journal no longer looks like one after an orderly unmount. When this node dies, the
  /// node that replays the journal then also looks for work left undone, even if this one had changed nothing yet.
  Task<Result<>> show_use();

  /// Waits for log space (and for a flush that is just setting states aside). EIO after failure; ENOSPC if `size` can
  /// never fit (callers split large jobs by max_transaction_blocks()); EINTR if the request was cancelled, of which
  /// this would be the first change.
  Task<Result<Transaction>> begin(TransactionSize size);
  std::uint32_t max_transaction_blocks() const;

  /// Commits all transactions that have ended; returns when they are stable. Concurrent callers share one flush.
  /// With nothing to commit it returns at once.
  Task<Result<>> flush();
  /// Like flush(), but flushes the device even when nothing is to be committed, so that file data written before the
  /// call is stable too.
  Task<Result<>> flush_with_device();
  /// The same for what was changed under one owner; others' changes go along only with those. For fsync(2) and, with
  /// `data_only`, for fdatasync(2): Transaction::modify_times().
  Task<Result<>> flush_with_device(const BlockOwner& owner, bool data_only);
  /// Commits, writes everything committed in place and moves the tail past it: a replay would find nothing of what was
  /// changed before the call.
  Task<Result<>> empty_log();
  /// Where another process may continue the log without a replay. Nothing unless the log is empty and idle.
  std::optional<LogPosition> position_if_empty() const;
  /// Starts to write in place what is committed, ahead of the commit interval.
  void start_write_back();
  /// The same for what was changed under one owner (a glock): its blocks are stable in their places, and no replay of
  /// this journal would touch them, so another node may change them. The caller keeps the owner alive and its
  /// blocks unchanged meanwhile (hand_over.cpp).
  Task<Result<>> sync(const BlockOwner& owner);
  /// As GFS2 ends the journals of a frozen volume: commits, writes everything in place, then writes a header with which
  /// there is nothing to replay, in this journal or in a copy of it. No transaction may begin until thaw(). Does
  /// nothing if the journal is frozen already.
  Task<Result<>> freeze();
  void thaw() { frozen_ = false; }
  bool frozen() const { return frozen_; }
  /// Commits and writes everything in place, then writes a header with no active entries (kLogHeadUnmount if
  /// `unmount`). The journal is then clean; after unmount nothing more may begin. `work_left`: the next mount is to see
  /// to what this one had to leave (JournalHead::has_work_left()).
  Task<Result<>> shut_down(bool unmount, bool work_left = false);
  /// Nothing may be written any more (withdraw): like a failure, but `on_failure` is not told.
  void abandon();
  /// After abandon() or shut_down(): returns when the background work has ended.
  Task<void> stopped();

  /// Sequence of the running set of transactions: a change made now is committed once committed_set() >= running_set()
  /// as read while the transaction is open.
  std::uint64_t running_set() const { return running_.number(); }
  std::uint64_t committed_set() const { return committed_set_; }
  bool failed() const { return failed_; }
  JournalId id() const { return options_.id; }
  const JournalCounters& counters() const { return counters_; }
  std::uint32_t free_log_blocks() const;
  bool has_refused_blocks() const { return !write_back_.refused().empty(); }

 private:
  friend class Transaction;

  /// A set on its way to the log.
  struct Commit {
    std::uint64_t set = 0;
    std::vector<LoggedState> states;
    std::vector<BlockNo> revokes;
    LogHeaderExtras extras;
    LogWriter::Tail tail;  ///< after this commit
  };

  /// What a commit does with refused blocks that hold the tail.
  enum class Refused : std::uint8_t { stay, relog };

  /// An owner whose sync() is waiting.
  struct Leaving : boost::intrusive::list_base_hook<boost::intrusive::link_mode<boost::intrusive::auto_unlink>> {
    const BlockOwner* owner = nullptr;
  };
  std::vector<BlockNo> leaving_blocks() const;
  Task<Result<>> clear_leaving();
  Task<Result<bool>> revoke_leaving();

  bool fits(TransactionSize size) const;
  std::uint32_t usable_blocks() const;
  bool is_replay_too_long() const;
  void end(Transaction& transaction);
  Task<Result<>> commit_up_to(std::uint64_t set);
  Task<Result<>> commit_running_set(std::uint32_t header_flags, Refused refused = Refused::stay);
  Task<Commit> set_aside(Refused refused);
  std::uint32_t refused_blocks() const { return static_cast<std::uint32_t>(write_back_.refused().size()); }
  Result<> relog_refused();
  Task<Result<>> finish_write_back(Result<> written);
  Task<Result<>> write_all_in_place();
  Task<void> write_committed();
  Task<void> run_retries();
  Task<Result<>> write_commit(Commit& commit, std::uint32_t header_flags);
  Task<Result<>> write_ordered();
  Task<Result<>> make_space();
  Task<Result<>> move_tail_past(std::uint64_t set);
  Task<Result<>> end_log(std::uint32_t header_flags);
  Task<Result<>> flush_with_device(std::uint64_t set);
  void check_failure(const Result<>& result);
  Task<void> run_committer();
  Task<void> run_write_back();

  Executor& executor_;
  BlockCache& cache_;
  Options options_;
  Logger logger_;
  LogWriter log_;
  WriteBack write_back_;
  LiveBlocks live_;
  boost::intrusive::list<Leaving, boost::intrusive::constant_time_size<false>> leaving_;
  std::uint32_t revoking_commits_ = 0;  ///< for hand-overs, since the tail last moved

  RunningSet running_;
  std::uint64_t committed_set_ = 0;
  bool setting_aside_ = false;

  std::uint32_t committing_log_blocks_ = 0;  ///< of the set on its way to the log, header included
  std::vector<OrderedData*> committing_ordered_;

  Mutex begin_turn_;    ///< coroutines that wait for log space, in order
  Mutex flushing_;      ///< one commit at a time
  Mutex handing_over_;  ///< one sync() at a time writes in place for all
  Signal may_begin_;    ///< a set was set aside, or space was freed, or the journal failed
  Event work_;          ///< something waits to be committed
  Event space_wanted_;
  Event stop_;
  bool failed_ = false;
  bool stopped_ = false;
  bool frozen_ = false;
  bool retrying_ = false;  ///< run_retries() is running
  JournalCounters counters_;
  Scope background_;
};

}  // namespace corral
