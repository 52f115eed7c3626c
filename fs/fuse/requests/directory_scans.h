/// Gives a process that scans a large directory, as find(1) and ls -l do, a fair share of that directory's glock.
///
/// A reader's hold time is short, so that a hot path does not delay another node's creates. A scan would get a few
/// entries for each hand-over. So while a large directory is being listed, and for as many lookups afterwards as it
/// has entries, the node keeps the glock for as long as a writer would. This affects only speed.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>

#include "fs/core/locks/glock.h"

namespace corral {

class DirectoryScans {
 public:
  /// A READDIR has returned so many entries.
  void listed(GlockTable& glocks, BlockNo directory, std::size_t entries, bool from_start) {
    auto* scan = std::ranges::find(scans_, directory, &Scan::directory);
    if (scan == scans_.end() && entries < kLeastEntries) return;
    if (scan == scans_.end()) scan = &(scans_.at(begun_++ % scans_.size()) = {.directory = directory});
    scan->lookups_left = entries + (from_start ? 0 : scan->lookups_left);
    keep(glocks, directory);
  }

  void looked_up(GlockTable& glocks, BlockNo directory) {
    auto* scan = std::ranges::find(scans_, directory, &Scan::directory);
    if (scan == scans_.end()) return;
    keep(glocks, directory);
    if (scan->lookups_left > 1)
      --scan->lookups_left;
    else
      *scan = {};
  }

 private:
  /// A reply of one page holds more than this many names of usual length.
  static constexpr std::size_t kLeastEntries = 32;
  static constexpr std::size_t kMostScans = 8;
  struct Scan {
    BlockNo directory;
    std::size_t lookups_left = 0;
  };

  static void keep(GlockTable& glocks, BlockNo directory) {
    const GlockRef glock = glocks.get(GlockType::inode, directory.value);
    glock->begin_finishing();
    glock->end_finishing();
  }

  std::array<Scan, kMostScans> scans_{};
  std::size_t begun_ = 0;
};

}  // namespace corral
