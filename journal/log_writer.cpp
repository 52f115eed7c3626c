#include "journal/log_writer.h"

#include <utility>

namespace corral {

LogWriter::LogWriter(Executor& executor, Device& device, const ondisk::Geometry& geometry, JournalMap map, Start start)
    : executor_(executor),
      device_(device),
      geometry_(geometry),
      map_(std::move(map)),
      journal_(start.journal),
      inode_(start.inode),
      head_(start.head),
      sequence_(start.sequence),
      tail_{.block = start.head},
      mark_{.lineage = start.lineage} {
  CHECK_INVARIANT(head_ < map_.size_blocks());
}

std::uint32_t LogWriter::used_blocks() const {
  return (head_ + map_.size_blocks() - tail_.block) % map_.size_blocks();
}

Task<Result<>> LogWriter::write_set(std::span<const LoggedState> states, std::span<const BlockNo> revokes) {
  return write_log_blocks(executor_, device_, geometry_, map_, head_, states, revokes);
}

Task<Result<>> LogWriter::write_header(std::uint32_t log_blocks, Tail tail, std::uint32_t flags,
                                       const LogHeaderExtras& extras) {
  const std::uint32_t block = (head_ + log_blocks) % map_.size_blocks();
  const AlignedBuffer header = encode_log_header(geometry_, map_,
                                                 {.journal = journal_,
                                                  .journal_inode = inode_,
                                                  .sequence = sequence_++,
                                                  .flags = flags,
                                                  .tail = tail.block,
                                                  .block = block,
                                                  .time = executor_.clock().wall(),
                                                  .extras = extras,
                                                  .mark = mark_});
  CO_TRY_VOID(
      co_await device_.write(geometry_.offset_bytes(map_.block_at(block)), header.span(), WriteMode::write_through));
  head_ = (block + 1) % map_.size_blocks();
  tail_ = tail;
  co_return Result<>{};
}

Task<Result<>> LogWriter::write_end(std::uint64_t next_set, std::uint32_t flags, const LogHeaderExtras& extras) {
  CO_TRY_VOID(co_await write_header(0, {.block = head_, .set = next_set}, flags, extras));
  tail_.block = head_;
  co_return Result<>{};
}

}  // namespace corral
