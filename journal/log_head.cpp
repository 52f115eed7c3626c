#include "journal/log_head.h"

#include <algorithm>
#include <optional>
#include <span>

#include "base/memory/aligned_buffer.h"
#include "base/ondisk/validate.h"

namespace corral {

using namespace ondisk;

namespace {

bool is_marked(const LogHeader& header) {
  return header.header.checksum != 0;
}

LogMark mark_of(const LogHeader& header) {
  if (is_marked(header)) return {.lineage = header.header.checksum, .epoch = Epoch(header.header.epoch)};
  // Together they cover the sequence number and the time.
  return {.lineage = std::max(header.hash ^ header.crc, kLostLineage + 1)};
}

/// The header in a journal block, if there is a complete one.
std::optional<JournalHead> header_in(std::span<const std::byte> block, std::uint32_t journal_block) {
  // Most blocks are no headers: the cheap test first.
  if (!has_meta_type(block, MetaType::log_header) || !check_log_header(block, FileBlock(journal_block)))
    return std::nullopt;
  const auto& header = view<LogHeader>(block);
  return JournalHead{.found = true,
                     .sequence = header.sequence,
                     .flags = header.flags,
                     .block = journal_block,
                     .tail = header.tail,
                     .time = {static_cast<std::int64_t>(header.seconds.value()), header.nanoseconds},
                     .extras = {BlockNo(header.statfs_addr), BlockNo(header.quota_addr),
                                static_cast<std::int64_t>(header.local_total.value()),
                                static_cast<std::int64_t>(header.local_free.value()),
                                static_cast<std::int64_t>(header.local_dinodes.value())},
                     .mark = mark_of(header),
                     .is_marked = is_marked(header)};
}

class HeadSearch {
 public:
  explicit HeadSearch(JournalAccess journal)
      : journal_(journal),
        buffer_(std::max<std::size_t>(kReadBytes, journal.geometry.block_size())),
        end_(journal.map.size_blocks()) {}

  Task<Result<JournalHead>> run() {
    CO_TRY_VOID(co_await look_from(0));
    while (newest_.found && newest_.block + 1 < end_) {
      const std::uint32_t unknown = end_ - newest_.block - 1;
      const bool fits_one_read = unknown <= buffer_.size() >> journal_.geometry.block_shift();
      CO_TRY_VOID(co_await look_from(newest_.block + 1 + (fits_one_read ? 0 : unknown / 2)));
    }
    co_return newest_;
  }

 private:
  static constexpr std::size_t kReadBytes = 64 << 10;
  static constexpr std::size_t kLongestReadBytes = std::size_t{4} << 20;

  /// One commit may be a third of the journal long. The reads grow with what they have crossed in vain.
  void note_no_header(std::uint32_t blocks) {
    crossed_bytes_ += std::size_t{blocks} << journal_.geometry.block_shift();
    if (crossed_bytes_ >= 4 * buffer_.size() && buffer_.size() < kLongestReadBytes)
      buffer_ = AlignedBuffer(2 * buffer_.size(), false);
  }

  /// Reads on from `begin` to the first header behind it: either it is the newest now, or nothing newer comes behind
  /// `begin`.
  Task<Result<>> look_from(std::uint32_t begin) {
    for (std::uint32_t at = begin; at < end_;) {
      CO_TRY(const std::uint32_t count, co_await read(at));
      for (std::uint32_t i = 0; i < count; ++i) {
        const auto bytes = buffer_.span().subspan(std::size_t{i} << journal_.geometry.block_shift());
        const auto header = header_in(bytes.first(journal_.geometry.block_size()), at + i);
        if (!header) continue;
        if (newest_.found && header->sequence < newest_.sequence) {
          end_ = std::max(begin, newest_.block + 1);
          co_return Result<>();
        }
        newest_ = *header;
      }
      at += count;
      if (newest_.found && newest_.block >= begin && at < end_) co_return Result<>();
      note_no_header(count);
    }
    end_ = std::max(begin, newest_.block + 1);
    co_return Result<>();
  }

  /// The number of blocks that were read.
  Task<Result<std::uint32_t>> read(std::uint32_t at) {
    const auto most = static_cast<std::uint32_t>(buffer_.size() >> journal_.geometry.block_shift());
    const std::uint32_t count = std::min({end_ - at, most, journal_.map.run_at(at).length});
    const std::size_t bytes = std::size_t{count} << journal_.geometry.block_shift();
    CO_TRY_VOID(co_await journal_.read(at, buffer_.span().first(bytes)));
    co_return count;
  }

  JournalAccess journal_;
  AlignedBuffer buffer_;
  std::size_t crossed_bytes_ = 0;
  JournalHead newest_;
  std::uint32_t end_;  ///< nothing newer lies from this journal block on
};

}  // namespace

Task<Result<std::optional<JournalHead>>> header_before(JournalAccess journal, LogPosition position) {
  if (position.block >= journal.map.size_blocks()) co_return std::nullopt;
  const std::uint32_t block = journal.forward(position.block, journal.map.size_blocks() - 1);
  AlignedBuffer buffer(journal.geometry.block_size(), false);
  CO_TRY_VOID(co_await journal.read(block, buffer.span()));
  const std::optional<JournalHead> header = header_in(buffer.span(), block);
  if (!header || header->sequence + 1 != position.sequence) co_return std::nullopt;
  co_return header;
}

Task<Result<JournalHead>> find_head(JournalAccess journal) {
  CO_TRY(const JournalHead head, co_await HeadSearch(journal).run());
  if (head.found) CO_TRY_VOID(check_log_tail(head.tail, FileBlock(head.block), journal.map.size_blocks()));
  co_return head;
}

}  // namespace corral
