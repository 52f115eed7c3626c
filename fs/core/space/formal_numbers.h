/// Chooses the formal number of a new inode, which is also its generation in file handles.
///
/// GFS2 takes the number from a counter in the resource group (rg_igeneration). A node's death rolls that counter back,
/// so the next inode in the same block would get the identity of a lost one, which applications may still refer to.
/// Each mount therefore adds a random offset to the counter. The sum lies in a range that the counter skips, so a node
/// that uses the bare counter never produces it.
///
/// The range lies below the counter, because kernel GFS2 takes an inode for deleted if a deleted inode in the same
/// block had a number at least as high (gfs2_inode_already_deleted() in fs/gfs2/glock.c, Linux 6.1 and 6.12).
#pragma once

#include <cstdint>

namespace corral {

struct FormalNumber {
  std::uint64_t number;
  std::uint64_t next_counter;
};

constexpr FormalNumber choose_formal_number(std::uint64_t counter, std::uint64_t offset) {
  // The range is from kRange to 2 * kRange. JSON parsers still read such numbers exactly.
  constexpr std::uint64_t kRange = std::uint64_t{1} << 51;
  if (counter < 2 * kRange) counter += 2 * kRange;
  return {.number = kRange + (counter + offset) % kRange, .next_counter = counter + 1};
}

}  // namespace corral
