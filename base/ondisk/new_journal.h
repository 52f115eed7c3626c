/// Journals as they are made: how many and how large, and what stands in the files of a node before any node has used
/// them.
#pragma once

#include <cstdint>
#include <span>

#include "base/clock.h"
#include "base/strong.h"

namespace corral::ondisk {

constexpr std::uint32_t kMostJournals = 1024;
constexpr std::uint32_t kLeastJournalMebibytes = 8;
constexpr std::uint32_t kMostJournalMebibytes = 1024;

/// Dinodes of a node's files, as the headers of its journal name them.
struct NodeDinodes {
  BlockNo journal;
  BlockNo statfs_change;
  BlockNo quota_change;
};

/// Makes block `place` of a journal, which lies at `address`; `block` is one block of zeros.
void fill_new_journal_block(std::span<std::byte> block, const NodeDinodes& node, std::uint64_t place, BlockNo address,
                            WallTime now);
/// Makes a block of a quota_change file; `block` is one block of zeros.
void fill_new_quota_change_block(std::span<std::byte> block);

}  // namespace corral::ondisk
