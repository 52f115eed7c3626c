/// Finds the part of a damaged log that can be replayed: all commits before the first damaged one.
///
/// Blocks of the later commits may already be in place, so the volume needs a full check after such a replay. The
/// revokes of later commits still apply where they can be read, because a revoked block may hold file data by now.
#pragma once

#include <cstdint>
#include <set>

#include "journal/log_scan.h"

namespace corral {

struct SalvagedLog {
  LogPlan plan;
  /// Commits without log blocks are not counted. A damaged log header joins two commits into one.
  std::uint32_t kept_commits = 0;
  std::uint32_t lost_commits = 0;
};

/// `head` is that of a dirty journal. `unreadable` lists the journal blocks whose contents must not be trusted. Changes
/// nothing, and fails only if the device does.
Task<Result<SalvagedLog>> salvage_log(JournalAccess journal, JournalHead head, const WritableBlocks& writable,
                                      std::set<std::uint32_t> unreadable);

}  // namespace corral
