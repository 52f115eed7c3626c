/// The inside of Allocator, shared by its source files alone.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <span>
#include <stop_token>
#include <utility>
#include <vector>

#include "base/async/sync.h"
#include "base/memory/aligned_buffer.h"
#include "fs/core/data/metadata_tree.h"
#include "fs/core/space/allocator.h"
#include "fs/core/space/growth_plan.h"
#include "fs/core/space/quota_table.h"
#include "fs/core/space/region_placement.h"
#include "fs/core/space/resource_groups.h"
#include "fs/core/space/shared_totals.h"
#include "fs/core/space/spare_groups.h"
#include "fs/core/space/statfs_counters.h"

namespace corral {

struct ProjectPromises {
  QuotaTable::Promise blocks;
  QuotaTable::Promise inodes;
};

struct Allotment::State {
  State(Allocator::Impl& owner, AllotmentRequest asked) : impl(owner), request(asked) {}
  ~State();

  /// Where to take at most `wanted` blocks; empty if nothing can be taken. `window` may be null.
  BlockRun choose(std::uint32_t wanted, const AllocationWindow* window);
  BlockRun choose(std::uint32_t wanted, const AllocationWindow* window, bool through_windows);
  /// The free blocks, at most `wanted`, at the place of that file block. Empty if it has no place or the place is
  /// taken.
  BlockRun choose_placed(FileBlock block, std::uint32_t wanted) const;
  /// The next blocks to provision, of which `wanted` remain. They are in the order in which the file will take them.
  BlockRun choose_to_provision(std::uint32_t wanted, std::uint32_t most);
  /// Blocks to set aside for a file that has grown by so many.
  std::uint32_t blocks_ahead(const AllocationWindow& window) const;
  void move_window(AllocationWindow& window, BlockRun taken);
  /// Takes a run that was chosen, in all books.
  Result<> take(Transaction& transaction, BlockRun run, ondisk::BlockState state, Ownership owner);

  std::unexpected<Error> none_found() const;
  void take_from_aside();
  /// Makes up to `wanted` blocks of the first provisioned run allocatable again.
  BlockRun next_provisioned(std::uint32_t wanted);

  Allocator::Impl& impl;
  AllotmentRequest request;
  GroupUse use;
  std::uint32_t reserved = 0;         ///< blocks of the group that may still be taken
  std::optional<BlockRun> aside;      ///< held in the group for a dinode
  std::vector<BlockRun> provisioned;  ///< among `reserved`, but held in the group; they are taken first
  /// Where the request's hole goes, if a place was found for it.
  struct Placed {
    Hole hole;
    std::uint32_t index;  ///< of the block for Hole::first
    RegionPlacement::Kind kind;
  };
  std::optional<Placed> placed;
  AllocationWindow region_claim;  ///< keeps other requests from a new region until its first block is taken
  std::uint32_t log_blocks = 0;
  QuotaTable::Room room;
  QuotaTable::Promise promise;
  ProjectPromises project;
};

struct Release::State {
  /// A group that blocks are given back to.
  struct Part {
    GroupUse use;
    std::vector<std::uint32_t> bitmap_blocks;  ///< those that may change, by number within the group, ascending
  };
  explicit State(Allocator::Impl& owner) : impl(owner) {}

  const Part* part_of(BlockNo block) const;
  bool covers(const Part& part, BlockRun run) const;
  /// True if the block is in no group, or in a damaged one.
  bool leaves(BlockNo block) const;
  /// Applies `change(group, run)` to a covered extent within one group. Returns false if the extent is left as it is.
  template <class Change>
  bool try_change(Extent extent, Change change);
  Result<> free(Transaction& transaction, Extent extent, Ownership owner, bool logged);
  Result<> count_freed(Transaction& transaction, Extent extent, Ownership owner, std::int64_t dinodes);

  Allocator::Impl& impl;
  std::vector<Part> parts;  ///< in order of address
  std::vector<std::size_t> damaged_groups;
  bool has_reported = false;
  QuotaTable::Room room;
};

struct Allocator::Impl {
  Impl(Allocator& owner, Volume& context);

  /// Extents to be given back to one group.
  struct GroupExtents {
    std::size_t index = 0;
    std::vector<Extent> extents;
  };
  using Prepared = std::pair<Allotment, Release>;

  // allocator.cpp
  Task<Result<Prepared>> prepare(AllotmentRequest request, std::vector<Extent> extents);
  Task<Result<ProjectPromises>> promise_project(const AllotmentRequest& request);
  std::vector<GroupExtents> sort_extents(std::span<const Extent> extents) const;
  enum class Choice : std::uint8_t {
    apart,      ///< roomy, and no other node has lately wanted it: where each node has its own, none waits
    uncrowded,  ///< roomy, and not crowded; in a cluster the spares see to that
    roomy,
    any,
  };
  Task<Result<Prepared>> find_group(AllotmentRequest request, std::span<const GroupExtents> extents, Choice choice);
  /// ENOSPC if the request's hole has no place of its own.
  Task<Result<Prepared>> find_place(AllotmentRequest request);
  /// EIO if the room that is wanted may be in groups that cannot be read just now: the volume may not be full.
  Result<> room_is_out_of_reach(std::uint32_t blocks);
  struct Locked {
    std::vector<Release::State::Part> parts;
    GroupUse candidate;  ///< not held if the group is corrupt or unreadable
  };
  Task<Result<Locked>> lock_groups(std::span<const GroupExtents> extents, std::size_t candidate,
                                   std::uint32_t least_free);
  Task<Result<GroupUse>> use_candidate(std::size_t index, std::uint32_t least_free);
  Allotment make_allotment(GroupUse use, const AllotmentRequest& request);
  Release make_release(std::vector<Release::State::Part> parts, std::span<const GroupExtents> extents);
  std::size_t first_candidate(const AllotmentRequest& request);
  std::size_t recent_group();
  Task<void> look_for_unlinked(std::size_t index, std::vector<std::size_t>& suspects);
  Task<Result<>> visit_unlinked(std::vector<std::size_t> suspects, const UnlinkedVisitor& visit);
  void change_statfs(Transaction& transaction, std::int64_t free, std::int64_t dinodes);
  Task<void> run_worker();

  // provisioning.cpp
  void put_dinodes_first(const AllotmentRequest& request);
  bool must_provision();
  Task<Result<>> provision(Allotment::State& allotment);

  // discard.cpp
  struct Discard {
    std::size_t group;
    std::vector<BlockRun> runs;     ///< held in the group
    std::uint64_t times_forgotten;  ///< of the group; if it has changed, the blocks may be another node's
  };
  void discard_later(std::size_t index, std::vector<BlockRun> runs);
  Task<void> discard_queued();
  Task<Result<>> discard_run(ResourceGroup& group, BlockRun run);
  Task<void> discards_finished();
  /// What is trimmed of a group.
  struct Trim {
    BlockRun range;
    std::uint64_t minimum_blocks;
    bool thorough;  ///< every free block of the range that can be discarded is
    std::stop_token stop;
  };
  Task<Result<GroupUse>> use_unless_blocked(std::size_t index);
  enum class Trimmed : std::uint8_t { done, blocked, damaged };
  Task<Result<Trimmed>> trim_group(std::size_t index, Trim what, std::uint64_t& discarded_blocks);
  Task<Result<>> discard_held(ResourceGroup& group, BlockRun run);
  Task<Result<>> mark_trimmed(ResourceGroup& group, std::uint64_t frees);

  // growth.cpp
  GrowthPlan plan();
  Task<Result<>> write_groups(std::span<const PlannedGroup> planned, std::stop_token stop);
  Task<Result<>> add_to_index(std::vector<ondisk::ResourceGroupIndexEntry> entries);
  Task<Result<Allotment>> allot_for_index(const LockedInode& inode, std::uint32_t blocks,
                                          ondisk::ResourceGroupIndexEntry first_new);
  Task<Result<BlockRef>> unstuff_index(Transaction& transaction, Allotment& allotment, const LockedInode& inode);
  Task<Result<>> append_to_index(const LockedInode& inode, std::span<const std::byte> added, std::uint64_t new_blocks);
  void note_index_growth(Transaction& transaction, const LockedInode& inode, std::uint64_t size_bytes,
                         std::uint64_t new_blocks);

  Allocator& self;
  Volume& volume;
  MetadataTree tree;
  ResourceGroups groups;
  SpareGroups spares;
  RegionPlacement placement;
  StatfsCounters statfs;
  SharedTotals totals;
  QuotaTable quota;
  std::optional<std::size_t> recent;  ///< group of the last allotment without a goal

  /// New dinodes that may have no space in the pool yet.
  struct NewDinodes {
    std::uint64_t first_set = 0;  ///< 0 if there are none
    std::uint64_t last_set = 0;
    std::uint64_t blocks_since = 0;  ///< allocated since `first_set` has committed
  } new_dinodes;
  std::uint64_t pool_refusals_seen = 0;
  std::uint64_t probation_blocks = 0;  ///< to be provisioned before the pool is trusted again
  AlignedBuffer zeros;                 ///< allocated on first use

  bool closing = false;
  bool statfs_sync_wanted = false;
  bool discarding = true;  ///< -o discard, until the device refuses
  std::deque<Discard> discards;
  std::uint32_t discards_running = 0;
  Signal discards_done;
  Event work;  ///< for the worker: one of the above
  Scope background;
};

}  // namespace corral
