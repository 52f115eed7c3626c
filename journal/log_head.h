/// Finds the newest log header of a journal, from which replay or the running log goes on.
#pragma once

#include <cstdint>
#include <optional>

#include "base/async/task.h"
#include "base/clock.h"
#include "base/ondisk/layout.h"
#include "base/result.h"
#include "journal/log_format.h"
#include "journal/log_reader.h"

namespace corral {

/// The newest complete header of a journal (struct gfs2_log_header).
struct JournalHead {
  /// False where the journal holds no header at all (all zero, as some tools leave it): nothing to replay.
  bool found = false;
  std::uint64_t sequence = 0;
  std::uint32_t flags = 0;
  std::uint32_t block = 0;  ///< journal block of the header
  std::uint32_t tail = 0;   ///< journal block at which replay begins
  WallTime time;
  LogHeaderExtras extras;
  LogMark mark;
  /// A program that seals has written it, and so the whole active log.
  bool is_marked = false;

  /// True if there is nothing to replay: all that was committed is in its place.
  bool clean() const { return !found || (flags & ondisk::kLogHeadUnmount) != 0; }
  /// True if the journal is clean, but unlinked inodes that its node had open may still have to be freed: the volume
  /// was frozen, or the journal was replayed without a mount. The next mount that reads the journal looks for them.
  bool has_work_left() const { return found && (flags & ondisk::kLogHeadFlushFreeze) != 0; }
};

/// Where a log continues.
struct LogPosition {
  std::uint32_t block = 0;     ///< the journal block after the newest header
  std::uint64_t sequence = 0;  ///< of the next header
};

/// The header that precedes the position, if the block before the position holds it.
Task<Result<std::optional<JournalHead>>> header_before(JournalAccess journal, LogPosition position);

/// Halves the journal until the head is known, which takes a few short reads however large it is: the sequence numbers
/// rise from block 0 up to the head, and behind it lies the previous round. A header that is damaged or was not written
/// completely does not count, so the one before it becomes the head. A tail outside the journal is a corruption.
/// Suspends; changes nothing.
Task<Result<JournalHead>> find_head(JournalAccess journal);

}  // namespace corral
