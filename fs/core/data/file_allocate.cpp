#include "fs/core/data/file_allocate.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include <linux/falloc.h>

#include "base/async/cancellation_token.h"
#include "base/disk/thin_pool.h"
#include "fs/core/data/file_patch.h"
#include "fs/core/data/file_size.h"
#include "fs/core/data/file_write.h"

namespace corral {

namespace {

/// The most that one transaction zeroes in memory.
constexpr std::uint64_t kZeroBytes = 1u << 20;
/// Bounds on the allocation per transaction. A commit waits for the zeroing of its blocks, so the step size grows only
/// while steps are fast.
constexpr std::uint64_t kLeastStepBytes = 8u << 20;
constexpr std::uint64_t kMostStepBytes = WriteOut::kZeroedBytes;
constexpr Duration kShortStep = std::chrono::milliseconds(50);
/// Other requests for the inode wait at most this long, plus one step.
constexpr Duration kTurn = std::chrono::milliseconds(200);

/// Bytes [begin, end).
struct ByteRange {
  std::uint64_t begin;
  std::uint64_t end;
};

/// Updates the times, and the size if the range extends past EOF.
Task<Result<>> finish(FileParts& parts, const LockedInode& inode, std::uint64_t least_size) {
  CO_TRY(Transaction transaction, co_await parts.volume.journal->begin({.blocks = 1, .revokes = 0}));
  auto& dinode = inode.modify(transaction);
  dinode.size = std::max<std::uint64_t>(dinode.size, least_size);
  touch(parts.volume, dinode);
  co_return Result<>{};
}

/// Starts to zero allocated blocks directly on the disk, bypassing the cache.
Task<Result<>> zero_on_disk(FileParts& parts, const LockedInode& inode, MappedRun run,
                            std::shared_ptr<PendingWrites> pending) {
  if (DirtyData* dirty = inode.inode().dirty.get())
    CO_TRY_VOID(co_await dirty->write_back({run.first.value, run.first.value + run.length}));
  if (!CancellationToken::may_begin_change()) co_return fail(EINTR);
  parts.write_out.of(inode.inode()).write_through(run.first, run.start, run.length, nullptr, 0, pending);
  co_return Result<>{};
}

Task<Result<>> zero_in_memory(FileParts& parts, const LockedInode& inode, ByteRange range) {
  CO_TRY_VOID(co_await parts.write_out.make_room());
  FilePatch patch = FilePatch::zeros(parts, inode, range.begin, range.end - range.begin);
  CO_TRY_VOID(co_await patch.prepare());
  if (inode.is_journaled_data()) {
    CO_TRY(Transaction transaction, co_await parts.volume.journal->begin({.blocks = patch.log_blocks(), .revokes = 0}));
    co_return co_await patch.store(&transaction);
  }
  CO_TRY_VOID(co_await patch.store(nullptr));
  parts.write_out.data_added(parts.write_out.of(inode.inode()), inode.size_bytes());
  co_return Result<>{};
}

Task<Result<>> begin_to_zero(FileParts& parts, const LockedInode& inode, ByteRange range,
                             std::shared_ptr<PendingWrites> pending) {
  while (range.begin < range.end) {
    const FileRange blocks = parts.blocks_of(range.begin, range.end - range.begin);
    CO_TRY(MappedRun run, co_await parts.tree.map(inode, FileBlock(blocks.first), blocks.end - blocks.first));
    std::uint64_t end = std::min(range.end, parts.bytes_of(run.first.value + run.length));
    const bool whole = parts.offset_in_block(range.begin) == 0 && parts.offset_in_block(end) == 0;
    if (!run.is_hole() && whole && end - range.begin >= kZeroBytes && !inode.is_journaled_data()) {
      CO_TRY_VOID(co_await zero_on_disk(parts, inode, run, pending));
    } else if (!run.is_hole()) {
      const std::uint64_t most =
          inode.is_journaled_data()
              ? std::min(kZeroBytes, parts.bytes_of(std::max(1u, parts.volume.journal->max_transaction_blocks() / 4)))
              : kZeroBytes;
      end = std::min(end, range.begin - parts.offset_in_block(range.begin) + most);
      CO_TRY_VOID(co_await zero_in_memory(parts, inode, {range.begin, end}));
    }
    range.begin = end;
  }
  co_return Result<>{};
}

/// Zeroes the allocated parts of the range. Holes already read as zeros.
Task<Result<>> zero_existing(FileParts& parts, const LockedInode& inode, ByteRange range) {
  auto pending = std::make_shared<PendingWrites>(parts.volume.executor);
  const Result<> begun = co_await begin_to_zero(parts, inode, range, pending);
  const Result<> finished = co_await finish_pending(pending);
  co_return begun ? finished : begun;
}

Task<Result<>> zero_stuffed(FileParts& parts, const LockedInode& inode, ByteRange range) {
  range.end = std::min(range.end, inode.size_bytes());
  if (range.begin >= range.end) co_return Result<>{};
  CO_TRY(Transaction transaction, co_await parts.volume.journal->begin({.blocks = 1, .revokes = 0}));
  auto contents = transaction.modify(inode.block()).subspan(sizeof(ondisk::Dinode));
  std::ranges::fill(contents.subspan(range.begin, range.end - range.begin), std::byte{0});
  co_return Result<>{};
}

Task<Result<>> punch(FileParts& parts, const LockedInode& inode, FileData::Allocation& allocation) {
  const ByteRange range{allocation.offset, allocation.offset + allocation.length};
  if (inode.is_stuffed()) {
    CO_TRY_VOID(co_await zero_stuffed(parts, inode, range));
    co_return co_await finish(parts, inode, 0);
  }
  // Dirty data must not be dropped while the file still owns its blocks, because a crash would then expose their old
  // contents.
  const FileRange touched = parts.blocks_of(range.begin, range.end - range.begin);
  if (DirtyData* dirty = inode.inode().dirty.get()) CO_TRY_VOID(co_await dirty->write_back(touched));
  const FileRange whole{parts.volume.geometry.blocks_for(range.begin), parts.block_of(range.end)};
  // This comes first, because a killed process need not wait for the resource groups before anything has changed.
  CO_TRY_VOID(co_await free_file_blocks(parts, inode, whole, allocation.make_orphan));
  const std::uint64_t head_end = std::min(range.end, parts.bytes_of(whole.first));
  CO_TRY_VOID(co_await zero_existing(parts, inode, {range.begin, head_end}));
  CO_TRY_VOID(co_await zero_existing(parts, inode, {std::max(head_end, parts.bytes_of(whole.end)), range.end}));
  // The zeros of a partial block are not in the log.
  allocation.needs_only_commit = true;
  for (const std::uint64_t end : {range.begin, range.end}) {
    if (parts.offset_in_block(end) == 0) continue;
    CO_TRY(const MappedRun run, co_await parts.tree.map(inode, FileBlock(parts.block_of(end)), 1));
    if (!run.is_hole()) allocation.needs_only_commit = false;
  }
  co_return co_await finish(parts, inode, 0);
}

/// Trims the range so that its metadata fits into one transaction, beside all others that may be open.
Task<Result<MetadataTree::Cost>> shorten_to_fit(FileParts& parts, const LockedInode& inode, FileRange& blocks) {
  for (;;) {
    const std::uint64_t count = blocks.end - blocks.first;
    CO_TRY(MetadataTree::Cost cost, co_await parts.tree.allocation_cost(inode, FileBlock(blocks.first), count));
    const bool fits = cost.log_blocks <= parts.volume.journal->max_transaction_blocks() / 4;
    if (fits || count <= kLeastStepBytes / parts.block_size()) co_return cost;
    blocks.end = blocks.first + count / 2;
  }
}

/// Allocates zeroed blocks from blocks.first on, as many as fit into one transaction. Returns the next block.
Task<Result<std::uint64_t>> allocate_step(FileParts& parts, const LockedInode& inode, FileRange blocks) {
  CO_TRY(MetadataTree::Cost cost, co_await shorten_to_fit(parts, inode, blocks));
  if (cost.new_blocks == 0 && !inode.is_stuffed()) co_return blocks.end;
  CO_TRY(FileRoom room, co_await find_room(parts, inode, blocks, cost, false));
  const std::uint32_t log_blocks = room.cost.log_blocks + room.allotment.log_blocks() + 1;
  auto pending = std::make_shared<PendingWrites>(parts.volume.executor);
  {
    CO_TRY(Transaction transaction, co_await parts.volume.journal->begin({.blocks = log_blocks, .revokes = 0}));
    const std::uint64_t set = parts.volume.journal->running_set();
    Result<> done;
    if (inode.is_stuffed()) done = co_await unstuff_file(parts, transaction, room.allotment, inode);
    if (done)
      done = co_await parts.tree.allocate(
          transaction, room.allotment, inode, FileBlock(blocks.first), room.count, [&](FileBlock first, Extent extent) {
            parts.write_out.of(inode.inode()).write_through(first, extent.start, extent.length, nullptr, set, pending);
          });
    if (parts.volume.options.data == DataMode::ordered) parts.write_out.of(inode.inode()).order(transaction);
    if (!done) parts.volume.withdraw(done.error());
    CO_TRY_VOID(done);
  }
  CO_TRY_VOID(co_await finish_pending(pending));
  co_return blocks.first + room.count;
}

/// Runs one step, and returns the next offset.
Task<Result<std::uint64_t>> preallocate(FileParts& parts, const LockedInode& inode, ByteRange range, bool zeroes) {
  if (zeroes && !inode.is_stuffed()) CO_TRY_VOID(co_await zero_existing(parts, inode, range));
  CO_TRY(const std::uint64_t next,
         co_await allocate_step(parts, inode, parts.blocks_of(range.begin, range.end - range.begin)));
  co_return std::min(range.end, parts.bytes_of(next));
}

/// A killed process waits for no further step, nor for its locks. The call fails part-way, as on a full volume.
Task<Result<std::uint64_t>> preallocate_further(FileParts& parts, const LockedInode& inode, ByteRange range,
                                                bool zeroes) {
  if (CancellationToken::is_abandoned()) co_return fail(EINTR);
  const OptionalStep optional;
  co_return co_await preallocate(parts, inode, range, zeroes);
}

/// Blocks that an unfinished call allocated past EOF would be invisible to applications.
Task<Result<>> free_behind_end(FileParts& parts, const LockedInode& inode, ByteRange made) {
  const std::uint64_t end = parts.volume.geometry.blocks_for(inode.size_bytes());
  if (parts.volume.withdrawn || made.begin == made.end) co_return Result<>{};
  const FileRange blocks = parts.blocks_of(made.begin, made.end - made.begin);
  co_return co_await free_file_blocks(parts, inode, {std::max(blocks.first, end), blocks.end});
}

/// Runs steps until the range is done or other requests are due.
Task<Result<>> preallocate_for_a_while(FileParts& parts, const LockedInode& inode, FileData::Allocation& allocation) {
  const Time began = parts.volume.executor.now();
  const bool zeroes = (allocation.mode & FALLOC_FL_ZERO_RANGE) != 0;
  for (Time now = began; allocation.done_bytes < allocation.length && now - began < kTurn;) {
    const std::uint64_t begin = allocation.offset + allocation.done_bytes;
    // Steps end on block boundaries.
    const std::uint64_t end =
        std::min(allocation.offset + allocation.length, begin - parts.offset_in_block(begin) + allocation.step_bytes);
    const auto step = allocation.done_bytes == 0 ? preallocate : preallocate_further;
    const Result<std::uint64_t> next = co_await step(parts, inode, {begin, end}, zeroes);
    if (!next) {
      // A full pool may refuse the zeros after the step has allocated its blocks.
      CO_TRY_VOID(co_await free_behind_end(parts, inode, {allocation.offset, is_pool_full(next) ? end : begin}));
      // A backup that compares times must notice the part that has been zeroed.
      if (zeroes && !CancellationToken::is_cancelled()) static_cast<void>(co_await finish(parts, inode, 0));
      co_return std::unexpected(next.error());
    }
    allocation.done_bytes = *next - allocation.offset;
    // A step over blocks that exist already does not wait.
    if (allocation.done_bytes < allocation.length) co_await parts.volume.executor.yield();
    const Time then = std::exchange(now, parts.volume.executor.now());
    const bool grows = *next == end && now - then < kShortStep;
    allocation.step_bytes = grows ? std::min(2 * allocation.step_bytes, kMostStepBytes) : kLeastStepBytes;
  }
  co_return Result<>{};
}

}  // namespace

Task<Result<>> allocate_file(FileParts& parts, const LockedInode& inode, FileData::Allocation& allocation) {
  constexpr int kKnown = FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE;
  const auto [mode, offset, length] = std::tie(allocation.mode, allocation.offset, allocation.length);
  const bool keep_size = (mode & FALLOC_FL_KEEP_SIZE) != 0;
  const bool punches = (mode & FALLOC_FL_PUNCH_HOLE) != 0;
  const bool zeroes = (mode & FALLOC_FL_ZERO_RANGE) != 0;
  if ((mode & ~kKnown) != 0 || (punches && (zeroes || !keep_size))) co_return fail(EOPNOTSUPP);
  CO_TRY_VOID(parts.volume.check_writable());
  if (length == 0) co_return fail(EINVAL);
  if (offset > kMaxFileBytes || length > kMaxFileBytes - offset) co_return fail(EFBIG);
  const ByteRange range{offset, offset + length};
  if (punches) {
    allocation.is_done = true;
    co_return co_await punch(parts, inode, allocation);
  }
  if (inode.is_stuffed() && zeroes) CO_TRY_VOID(co_await zero_stuffed(parts, inode, range));
  // A stuffed file may have enough space in its dinode.
  if (!inode.is_stuffed() || range.end > parts.volume.geometry.stuffed_bytes()) {
    CO_TRY_VOID(co_await preallocate_for_a_while(parts, inode, allocation));
    if (allocation.done_bytes < length) co_return Result<>{};
  }
  allocation.is_done = true;
  co_return co_await finish(parts, inode, keep_size ? 0 : range.end);
}

}  // namespace corral
