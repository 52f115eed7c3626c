/// One resource group (struct gfs2_rgrp): taking blocks from it and giving them back while its glock is held
/// exclusively, and what is known of it without reading.
///
/// Its bitmap (group_bitmap.h) says which blocks can be taken. Held are blocks that were freed by a transaction which
/// is not committed yet, and blocks being discarded. Nothing here waits but load(); all changes of one call are in the
/// caller's transaction. A disagreement between header and bitmap, or a state that cannot be, gives a corrupt error
/// that names group and block; such a group is damaged from then on and not used for allocation any more.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <vector>

#include "base/async/task.h"
#include "base/clock.h"
#include "base/result.h"
#include "base/strong.h"
#include "fs/core/locks/glock.h"
#include "fs/core/space/allocation_window.h"
#include "fs/core/space/bitmap.h"
#include "fs/core/space/group_area.h"
#include "fs/core/space/group_bitmap.h"
#include "fs/core/space/hole.h"
#include "journal/journal.h"

namespace corral {

class ResourceGroup : public GroupArea {
 public:
  /// `entry` was checked (ondisk::check_rindex_entry).
  explicit ResourceGroup(const ondisk::ResourceGroupIndexEntry& entry);

  /// False if the group must not be used for allocation now: NOALLOC flag, damaged, unreadable.
  bool may_allocate(Time now) const { return !no_allocate_ && !out_of_reach(now); }
  /// Damaged, or unreadable for the time being.
  bool out_of_reach(Time now) const { return damaged_ || now < unreadable_until_; }
  void set_damaged() { damaged_ = true; }
  bool is_damaged() const { return damaged_; }
  /// The device could not read it; it may have been its way to the disk, and pass.
  void set_unreadable(Time until) { unreadable_until_ = until; }
  /// Damaged, or the last attempt to read it has failed.
  bool is_unusable() const { return damaged_ || unreadable_until_ != Time{}; }
  /// The free count of the last valid header that this node has read, or 0.
  std::uint32_t free_as_read() const { return free_as_read_; }
  /// An upper bound of the blocks that an allotment can have here, as far as is known without reading.
  std::uint32_t room_bound() const;
  /// The same for the header's free count, which includes held and reserved blocks.
  std::uint32_t free_bound() const { return loaded_ ? header().free.value() : last_free_; }
  /// True if the header was read since another node last had the glock in EX. free_bound() is then exact.
  bool is_counted() const { return counted_; }
  /// A hint: the group had fewer free blocks when this node last gave it up.
  bool was_short_of(std::uint32_t blocks) const { return times_forgotten_ != 0 && remembered_.free < blocks; }
  /// True if this node has seen unlinked dinodes in it since it got the glock. The disk may not show them yet.
  bool has_unlinked() const { return loaded_ ? loaded_->unlinked != 0 : had_unlinked_; }

  // Regions (region_placement.h). They are counted from the end of the group, and leave its start to indirect blocks.

  std::uint32_t regions() const;
  bool is_start_of_region(std::uint32_t index) const;
  /// True if all blocks of the region can be allocated. The group is loaded.
  bool is_empty_region(std::uint32_t region) const;
  /// Returns the first block of an empty region without a window: the next one after the block `after`, or else the
  /// last one of the group. The group is loaded.
  std::optional<std::uint32_t> find_empty_region(std::optional<std::uint32_t> after) const;
  bool may_have_empty_region() const { return regions() != 0 && !lacks_empty_region_; }
  /// True if the free space seems to consist of the gaps in sparse files' regions: there is much of it, but no empty
  /// region, and the group is not one of small files.
  bool is_crowded() const;
  /// A hint: some file has regions here, or uses the end of the group.
  bool is_claimed() const { return claimed_; }
  void set_claimed() { claimed_ = true; }
  /// A hint: another node had the glock when this node tried it.
  bool is_refused(Time now) const { return now < refused_until_; }
  void set_refused(Time until) { refused_until_ = until; }

  // Loaded contents

  bool loaded() const { return loaded_ != nullptr; }
  /// Reads the header, and the bitmaps too if at least `least_free` blocks are free; loaded() tells. The group's glock
  /// is held, and whatever was read stays valid until forget().
  Task<Result<>> load(BlockCache& cache, BlockOwner& owner, std::uint32_t least_free);
  /// Starts to read the header for a later load(). The glock is held.
  void read_header_ahead(BlockCache& cache, BlockOwner& owner) const;
  /// Lets go of the cached blocks. Nothing may be reserved or held.
  void unload();
  /// The group's glock is given up to another node: everything that was known is forgotten, windows and blocks held for
  /// a commit (that has been made) or a discard (that is not) included. Nothing may be reserved.
  void forget(Time now);
  /// Counts calls of forget(), to notice them.
  std::uint64_t times_forgotten() const { return times_forgotten_; }
  /// True if unload() would lose nothing that matters: no window, no held blocks, nothing reserved.
  bool idle() const;

  /// Blocks that can be taken and are not promised to any request.
  std::uint32_t available() const { return loaded_->bitmap.free() - loaded_->reserved; }
  /// False if there is no room for so many blocks, or certainly none for a run of that length: now if the group is
  /// loaded, else when it was given up, a moment ago. The latter is a guess, which saves taking the glocks of full
  /// groups from one node to the other for every allocation.
  bool may_have_room(std::uint32_t blocks, std::uint32_t run, Time now) const;
  /// Another node has wanted the group within the last seconds, and may use it now.
  bool lately_given_up(Time now) const { return !loaded_ && now < remembered_.until; }
  void reserve(std::uint32_t count);
  void unreserve(std::uint32_t count);
  std::uint32_t reserved() const { return loaded_ ? loaded_->reserved : 0; }

  const GroupBitmap& bitmap() const { return loaded_->bitmap; }
  /// Where an allocation without a goal goes on.
  std::uint32_t rotor() const { return loaded_->rotor; }
  void set_rotor(std::uint32_t index) { loaded_->rotor = index; }
  /// Marks a run used, or one block a dinode (or unlinked dinode). All of it can be taken; windows in its way other
  /// than `mine` are given up.
  void take(Transaction& transaction, BlockRun run, ondisk::BlockState state, const AllocationWindow* mine);
  /// The formal number of a new dinode (formal_numbers.h).
  std::uint64_t next_generation(Transaction& transaction, std::uint64_t offset);
  /// Sets a run of blocks that can be taken aside for the window, whose `next` lies at the run's start.
  void set_aside(AllocationWindow& window, std::uint32_t length);

  /// Used blocks become free; they are held until `set` (Journal::running_set) has committed.
  Result<> give_back(Transaction& transaction, BlockRun run, std::uint64_t set);
  /// An unlinked dinode becomes free, likewise.
  Result<> give_back_dinode(Transaction& transaction, std::uint32_t index, std::uint64_t set);
  /// A dinode changes between `dinode` and `unlinked`.
  Result<> change_dinode(Transaction& transaction, std::uint32_t index, ondisk::BlockState from, ondisk::BlockState to);

  /// Lets go of the blocks that were freed up to that set: they can be taken again. With `keep` they stay held and are
  /// added to it (to be discarded first, then let go with unhold).
  void settle(std::uint64_t committed_set, std::vector<BlockRun>* keep = nullptr);
  /// True while blocks are held for a commit.
  bool awaits_commit() const { return loaded_ && !loaded_->freed.empty(); }
  /// Counts calls that gave blocks back, to notice them.
  std::uint64_t times_freed() const { return times_freed_; }
  /// Blocks that can be taken are taken out of play for a while.
  void hold(BlockRun run);
  void unhold(BlockRun run);

  std::uint32_t unlinked_count() const { return loaded_->unlinked; }
  const ondisk::ResourceGroup& header() const;
  void set_flag(Transaction& transaction, std::uint32_t flag, bool on);

 private:
  /// What the group had when it was given up.
  struct Remembered {
    Time until{};
    std::uint32_t free = 0;
    std::uint32_t longest = 0;  ///< no run was longer, but for such as lie in two bitmap blocks
  };
  struct Freed {
    std::uint64_t set;
    BlockRun run;
  };
  struct Loaded {
    Loaded(const GroupArea& area, std::vector<BlockRef> blocks, const ondisk::Geometry& geometry)
        : header(blocks.front()),
          bitmap(area, std::move(blocks), geometry),
          unlinked(bitmap.counts_as_read().unlinked) {}
    BlockRef header;
    GroupBitmap bitmap;
    std::uint32_t reserved = 0;
    std::uint32_t unlinked;
    std::uint32_t rotor = 0;
    std::deque<Freed> freed;
  };

  Task<Result<>> read(BlockCache& cache, BlockOwner& owner, std::uint32_t least_free);
  std::uint32_t start_of_region(std::uint32_t region) const { return blocks() - (regions() - region) * kZoneBlocks; }
  Result<> check_counts(const Loaded& loaded) const;
  Result<> expect_states(BlockRun run, ondisk::BlockState state, const char* what);
  template <class Change>
  void change_header(Transaction& transaction, Change change);

  std::uint32_t last_free_;  ///< as last seen; all blocks before the first look
  std::uint32_t free_as_read_ = 0;
  Remembered remembered_;
  std::uint64_t times_freed_ = 0;
  std::uint64_t times_forgotten_ = 0;
  bool counted_ = false;
  bool had_unlinked_ = false;                ///< when it was unloaded
  bool was_crowded_ = false;                 ///< when it was unloaded
  mutable bool lacks_empty_region_ = false;  ///< found by a search, and no block was freed since
  bool claimed_ = false;
  bool no_allocate_ = false;
  bool damaged_ = false;
  Time unreadable_until_{};
  Time refused_until_{};
  std::unique_ptr<Loaded> loaded_;
};

}  // namespace corral
