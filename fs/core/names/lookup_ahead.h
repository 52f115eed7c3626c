/// Decides how many of a directory's dinodes to read ahead of their lookups.
///
/// A process that looks up name after name in a directory waits for the device each time, and on a cluster mount for
/// other nodes. Nothing announces such a scan, so readahead is adaptive: the first misses trigger a small read, and
/// each hit earns more. Sparse lookups earn nothing, and readahead stops.
#pragma once

#include <algorithm>
#include <cstddef>
#include <utility>

#include "fs/core/names/directory_cookie.h"

namespace corral {

/// Estimates from past hits whether this node's processes scan whole directories.
///
/// Prefetching an inode that another node has changed forces that node to flush and demote. Beyond the earned credit,
/// only glocks that need no remote demote are requested.
class WalkCredit {
 public:
  /// A prefetched entry was looked up.
  void guessed_right() { credit_ = std::min(credit_ + kEarnedByRightGuess, kMostCredit); }
  bool is_trusted() const { return credit_ >= kLeastCredit; }
  /// Spends credit on a readahead of that many inodes. Returns how many of them may force a remote demote.
  std::size_t spend(std::size_t wanted) {
    const std::size_t spent = is_trusted() ? std::min(wanted, credit_) : 0;
    credit_ -= spent;
    return spent;
  }

 private:
  static constexpr std::size_t kEarnedByRightGuess = 4;
  static constexpr std::size_t kLeastCredit = 32;
  static constexpr std::size_t kMostCredit = 8192;
  std::size_t credit_ = 0;
};

/// The readahead state of one directory.
class LookupAhead {
 public:
  /// The batch size: enough to merge neighbouring reads, and small compared with any cache.
  static constexpr std::size_t kMostEntries = 2048;
  static constexpr std::size_t kFirstEntries = 128;

  /// Records a lookup, and whether its dinode was cached or in flight. Returns how many entries to prefetch now, from
  /// next() on. `trusted` is this node's WalkCredit::is_trusted().
  std::size_t note(bool in_memory, bool trusted = false) {
    if (in_memory) {
      if (misses_ < kFirstMisses) return 0;
      earned_ = std::min(earned_ + kEarnedByHit, kMostEntries);
      // Fetch the next batch while the previous one is being used.
      return unseen_ < kMostEntries / 4 ? std::exchange(earned_, 0) : 0;
    }
    if (trusted && !trusted_) return begin();
    if (++misses_ == kFirstMisses) earned_ = kFirstEntries;
    return misses_ < kFirstMisses ? 0 : std::exchange(earned_, 0);
  }
  /// Starts at the directory's first entry without waiting for misses. Returns the number of entries to prefetch.
  std::size_t begin() {
    *this = LookupAhead();
    trusted_ = true;
    misses_ = kFirstMisses;
    return kFirstEntries;
  }
  /// A listing makes a scan likely, so the next miss starts the readahead.
  void note_listing() { misses_ = std::max(misses_, kFirstMisses - 1); }
  DirectoryCookie next() const { return next_; }
  /// Records the readahead's progress. At the end of the directory it resets, and waits for new misses.
  void advance(DirectoryCookie next, std::size_t entries = 0) {
    const std::size_t unseen = unseen_ + entries;
    if (next == 0) *this = LookupAhead();
    next_ = next;
    unseen_ = unseen;
    ended_ = next == 0;
  }
  /// Whether the name at that position was prefetched. True at most once per prefetched entry.
  bool foresaw(DirectoryCookie place) {
    if (unseen_ == 0 || (place >= next_ && !ended_)) return false;
    --unseen_;
    return true;
  }

 private:
  static constexpr std::size_t kFirstMisses = 4;
  static constexpr std::size_t kEarnedByHit = 256;

  DirectoryCookie next_ = 0;
  std::size_t misses_ = 0;
  std::size_t earned_ = 0;
  std::size_t unseen_ = 0;  ///< prefetched entries not yet looked up
  bool trusted_ = false;
  bool ended_ = false;
};

}  // namespace corral
