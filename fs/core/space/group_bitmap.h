/// The in-memory bitmap of a resource group: the state of each block, and a summary of the allocatable extents.
///
/// A block is allocatable if it is free and not held. A window reserves blocks for one file's growth. It is only a
/// hint: a search may ignore it, and allocating one of its blocks drops it. The bitmap spans several disk blocks, and
/// each has a cached summary so that full ones are skipped.
#pragma once

#include <cstdint>
#include <span>
#include <vector>

#include <boost/intrusive/set.hpp>

#include "fs/core/space/allocation_window.h"
#include "fs/core/space/bitmap.h"
#include "fs/core/space/group_area.h"
#include "journal/journal.h"

namespace corral {

class GroupBitmap {
 public:
  /// `blocks` are the group's header block, in which the bitmap starts, and the further bitmap blocks.
  GroupBitmap(const GroupArea& area, std::vector<BlockRef> blocks, const ondisk::Geometry& geometry);
  ~GroupBitmap();
  GroupBitmap(const GroupBitmap&) = delete;
  GroupBitmap& operator=(const GroupBitmap&) = delete;

  /// The number of blocks in each state when the bitmap was read.
  const StateCounts& counts_as_read() const { return counts_as_read_; }
  /// All states in one piece, for a BitmapView.
  std::vector<std::byte> copy() const;
  ondisk::BlockState state_of(std::uint32_t index) const;
  bool all_in(ondisk::BlockState state, BlockRun run) const;
  /// First block in that state at or after `from`; the area's blocks() if there is none.
  std::uint32_t find_state(ondisk::BlockState state, std::uint32_t from) const;
  /// Which of the group's blocks holds the state of that block.
  std::uint32_t block_with(std::uint32_t index) const;

  /// The number of allocatable blocks.
  std::uint32_t free() const { return free_; }
  /// An upper bound on the length of a free extent within one bitmap block.
  std::uint32_t longest_run() const;
  /// False if there is certainly no free extent of that length.
  bool may_have_run(std::uint32_t length) const;
  /// The number of allocatable blocks from `index` on, up to `limit`. `mine` may be null. Other windows end the extent
  /// unless `through_windows` is set.
  std::uint32_t run_length(std::uint32_t index, std::uint32_t limit, const AllocationWindow* mine,
                           bool through_windows) const;
  /// Finds an extent of `wanted` blocks at or after `from`, wrapping around, or else the longest that it saw. Empty
  /// only if no block is allocatable.
  BlockRun find_run(std::uint32_t from, std::uint32_t wanted, const AllocationWindow* mine, bool through_windows) const;
  /// The first allocatable extent at or after `from`, up to the end of its bitmap block.
  BlockRun next_free_run(std::uint32_t from) const;

  /// Allocates the blocks, and drops any overlapping window other than `mine`.
  void take(Transaction& transaction, BlockRun run, ondisk::BlockState state, const AllocationWindow* mine);
  /// Frees the blocks and holds them.
  void give_back(Transaction& transaction, BlockRun run);
  /// Changes between two allocated states.
  void change(Transaction& transaction, std::uint32_t index, ondisk::BlockState state);
  /// Excludes free blocks from allocation until they are released.
  void hold(BlockRun run);
  void unhold(BlockRun run);
  /// Reserves allocatable blocks for the window, whose `next` is the start of the extent.
  void set_aside(AllocationWindow& window, std::uint32_t length);
  /// True if there is neither a window nor a held block.
  bool idle() const;

 private:
  /// The part of the bitmap in one block.
  struct Segment {
    std::uint32_t first = 0;
    std::uint32_t blocks = 0;
    std::uint32_t free = 0;        ///< allocatable blocks
    std::uint32_t longest = 0;     ///< upper bound on the longest extent
    std::uint32_t first_free = 0;  ///< no earlier block of the segment is allocatable
    HeldBlocks held;
    std::uint32_t end() const { return first + blocks; }
  };
  struct WindowOrder {
    bool operator()(const AllocationWindow& a, const AllocationWindow& b) const { return a.next < b.next; }
  };
  using Windows = boost::intrusive::set<AllocationWindow, boost::intrusive::constant_time_size<false>,
                                        boost::intrusive::compare<WindowOrder>>;

  BitmapView view(std::uint32_t segment) const;
  template <class Change>
  void for_segments(BlockRun run, Change change) const;
  /// The window that contains the block, or else the next one. Null if there is none.
  const AllocationWindow* window_from(std::uint32_t index, const AllocationWindow* mine) const;
  BlockRun search_segment(std::uint32_t segment, std::uint32_t from, std::uint32_t wanted, const AllocationWindow* mine,
                          bool through_windows, bool& cut) const;
  void put_states(Transaction& transaction, BlockRun run, ondisk::BlockState state);
  void subtract_free(BlockRun run);

  GroupArea area_;
  std::vector<BlockRef> blocks_;
  mutable std::vector<Segment> segments_;  ///< updated by searches
  StateCounts counts_as_read_;
  std::uint32_t free_ = 0;
  Windows windows_;
};

}  // namespace corral
