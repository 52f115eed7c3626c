/// Places the blocks of a sparse file by their offset, so that the file is contiguous in whatever order it is filled.
///
/// The first write to a zone (hole.h) takes an empty region, and uses the blocks at its own offset there. A later write
/// finds the region through the nearest mapped block of the zone. The rest of the region stays free in the bitmap, but
/// a region with one used block is not empty, so no other zone takes it. Thus placement needs no state on the disk or
/// in memory, and it survives a remount, a crash and a move to another node.
///
/// A file that grows takes no regions. A write that leaves a small gap past EOF leaves the same gap on the disk, and
/// the writes that fill the gap find it through their neighbours.
///
/// Other allocations avoid groups that are full of regions (ResourceGroup::is_crowded()), but may take any free block.
/// A large file gets groups of its own, so that their glocks can follow it to another node.
///
/// Everything here is for speed only. If find() has no result, the caller allocates as for any other file. It waits
/// only briefly for another node, which may be hung.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "fs/core/space/allocator.h"
#include "fs/core/space/hole.h"
#include "fs/core/space/resource_groups.h"
#include "fs/core/space/spare_groups.h"
#include "fs/core/volume.h"

namespace corral {

class RegionPlacement {
 public:
  RegionPlacement(Volume& volume, ResourceGroups& groups, SpareGroups& spares);

  enum class Kind : std::uint8_t {
    new_region,
    filling,   ///< in a region, or between two blocks of the file
    frontier,  ///< ahead of the file's other blocks, so its window and its goal must follow
    growth,    ///< a frontier after a gap, outside the regions, so new indirect blocks follow the data
  };
  struct Place {
    GroupUse use;             ///< has the blocks that the request needs at the least
    std::uint32_t index = 0;  ///< of the block for Hole::first; Hole::length blocks are free there
    Kind kind = Kind::filling;
  };
  using Found = Result<std::optional<Place>>;
  /// Finds the place for the request's hole. This node's first search for a region begins at `first_group`.
  Task<Found> find(const AllotmentRequest& request, std::size_t first_group);
  /// Starts to lock and read the group that find() will need for the hole.
  void expect(const Hole& hole);

  /// When no glock request can wait any more.
  Task<void> close();

 private:
  /// How a group is had that this node does not hold.
  enum class Access : std::uint8_t {
    held_only,
    if_unused,  ///< unless another node has its glock
    call_back,  ///< another node must demote its glock
  };
  /// One call of find().
  struct Search {
    const AllotmentRequest& request;
    const Hole& hole;
    Time deadline;
    std::uint32_t probes_left;  ///< groups that may still be locked or read to look for a place
  };

  Task<Found> beside(const Search& search, Hole::Neighbour neighbour);
  Task<Found> after_gap(Search& search);
  Task<Found> gap_in(const Search& search, std::size_t index, Access access);
  bool may_have_gap(const Search& search, std::size_t index) const;
  Task<Found> new_region(Search& search);
  Task<Found> scan(Search& search, std::size_t first, bool unclaimed_only);
  Task<Found> region_in(const Search& search, std::size_t index, Access access, bool unclaimed_only);
  bool is_held(std::size_t index) const { return !volume_.glocks.clustered() || spares_.is_held(index); }
  bool is_set_apart(const Search& search, std::size_t index) const;
  bool may_have_region(const Search& search, std::size_t index) const;
  /// False if the group takes no allocations, or another node is known to use it.
  bool may_use(std::size_t index) const;
  void count_failed_probe(Search& search);
  /// Not held if the group cannot be had in time, or lacks the space.
  Task<Result<GroupUse>> use(const Search& search, std::size_t index, Access access);
  void read_next_unclaimed(const Search& search);
  void read_ahead(std::size_t index, Access access);
  Task<void> read_group(std::size_t index, Access access);
  Task<void> wait_for_glock(std::size_t index, Access access, Time deadline);
  Task<void> request_glock(std::size_t index, Access access);

  Volume& volume_;
  ResourceGroups& groups_;
  SpareGroups& spares_;
  std::optional<std::size_t> next_unclaimed_;  ///< where the search for a group without regions continues
  std::optional<std::size_t> shared_;          ///< the last group from which files of any size have taken regions
  Time next_probe_{};
  std::map<std::size_t, Time> in_flight_;  ///< the groups whose glocks are requested, and since when
  std::set<std::size_t> reading_;          ///< the groups that are being read ahead
  Signal granted_;
  Scope requests_;
};

}  // namespace corral
