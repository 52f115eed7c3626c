/// Sums up the hand-overs of many files, each of which moves too seldom to stand out: sessions, mailboxes, or a log
/// that is replaced every few seconds. Reports list the sum like one more file, with the number kScatteredMoves.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "fs/mount/insight/file_names.h"

namespace corral {

/// No inode or resource group has this block.
inline constexpr std::uint64_t kScatteredMoves = 0;

struct ScatteredMoves {
  /// The sum of the sample's inodes, except those that `stands_out` accepts.
  ScatteredMoves(const Activity::Sample& sample,
                 const std::function<bool(BlockNo, const Activity::Moves&)>& stands_out);

  /// "/spool/*", or "/spool/* and elsewhere" if that directory has less than half of the weight.
  std::string path(const FileNames& names) const;

  Activity::Moves sum;
  std::size_t files = 0;
  BlockNo directory{};  ///< the one with the most weight
  bool is_mostly_there = false;
};

}  // namespace corral
