/// Limits the readahead of a file whose pages keep moving between nodes. No I/O, and for speed only.
///
/// A handle that could be mapped writable excludes every other node's pages, even if it only reads, as those of SQLite
/// and LMDB do. Two such nodes take each other's whole cache, and each page fault then reads megabytes around its page.
/// The kernel hides a failed readahead, and asks again for the page that it needs (filemap_fault(), filemap_read()).
#pragma once

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "fs/fuse/kernel/kernel_control.h"

namespace corral {

class ReadaheadBrake {
 public:
  /// An eviction for another node begins. It drops the pages that were refused so far.
  void note_eviction() { evicted_ = refused_.size(); }
  /// That eviction has ended.
  void note_lost_pages(Time now) {
    if (now < std::exchange(lost_at_, now) + kMemory) brakes_until_ = now + kMemory;
    refused_.erase(refused_.begin(), refused_.begin() + static_cast<std::ptrdiff_t>(std::exchange(evicted_, 0)));
  }

  /// Whether the READ should fail. No page is refused twice, so the kernel's second attempt succeeds at any size.
  bool refuses(ByteRange range, std::uint64_t page_bytes, Time now) {
    if (now >= brakes_until_ || now < streams_until_) return false;
    if (range.end - range.begin <= kSmallPages * page_bytes) {
      adjacent_ = range.begin == std::exchange(next_, range.end) ? adjacent_ + 1 : 0;
      if (adjacent_ >= kStreamReads) streams_until_ = now + kMemory;
      return false;
    }
    if (refused_.size() == kMostRefused || std::ranges::any_of(refused_, [&](auto one) { return one.overlaps(range); }))
      return false;
    refused_.push_back(range);
    return true;
  }

 private:
  static constexpr Duration kMemory = std::chrono::seconds(5);
  static constexpr std::uint64_t kSmallPages = 16;
  /// After so many adjacent small READs the reader is sequential, and readahead pays.
  static constexpr std::uint32_t kStreamReads = 8;
  static constexpr std::size_t kMostRefused = 64;

  Time lost_at_ = Time::min();
  Time brakes_until_{};
  Time streams_until_{};
  std::uint64_t next_ = 0;
  std::uint32_t adjacent_ = 0;
  std::vector<ByteRange> refused_;  ///< since the last eviction began
  std::size_t evicted_ = 0;
};

}  // namespace corral
