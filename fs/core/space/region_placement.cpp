#include "fs/core/space/region_placement.h"

#include <algorithm>
#include <utility>

namespace corral {

namespace {
/// A write waits at most this long for the glocks of groups. It then goes to a group that this node holds.
constexpr Duration kLongestPlacementWait = std::chrono::milliseconds(100);
constexpr std::size_t kMostPlacementRequests = 128;
/// These bound the cost of a write on a volume without empty regions.
constexpr std::size_t kMostScannedGroups = 1024;
constexpr std::uint32_t kMostRegionProbes = 16;
constexpr Duration kRegionProbePause = std::chrono::seconds(1);
/// A group that another node had is not requested again for this long.
constexpr Duration kRefusalRemembered = std::chrono::seconds(10);

/// True if the block has the same offset in a region of the group as in its zone.
bool lies_in_region(const ResourceGroup& group, Hole::Neighbour neighbour) {
  const std::uint32_t index = group.index_of(neighbour.address);
  const auto offset = static_cast<std::uint32_t>(neighbour.block.value % kZoneBlocks);
  return index >= offset && group.is_start_of_region(index - offset);
}

/// The free run that a write needs for its gap. The margin keeps it out of the gaps that other writes have left.
std::uint32_t run_for_gap(const Hole& hole) {
  return hole.gap + hole.span + kMostGapBlocks;
}

/// The block after which the file would be appended to.
BlockNo frontier_of(const AllotmentRequest& request) {
  return request.window != nullptr && request.window->next.value != 0 ? request.window->next : request.goal;
}
}  // namespace

RegionPlacement::RegionPlacement(Volume& volume, ResourceGroups& groups, SpareGroups& spares)
    : volume_(volume), groups_(groups), spares_(spares), granted_(volume.executor), requests_(volume.executor) {}

Task<RegionPlacement::Found> RegionPlacement::find(const AllotmentRequest& request, std::size_t first_group) {
  const Hole& hole = *request.hole;
  CHECK_INVARIANT(hole.length > 0 && hole.length <= hole.span && hole.offset_in_zone() + hole.span <= kZoneBlocks);
  const Time now = volume_.executor.now();
  Search search{request, hole, now + kLongestPlacementWait, now < next_probe_ ? 0 : kMostRegionProbes};
  for (const Hole::Neighbour neighbour : hole.neighbours) {
    Found found = co_await beside(search, neighbour);
    if (!found || *found) co_return found;
  }
  if (hole.gap != 0) co_return co_await after_gap(search);
  if (!hole.deserves_region) co_return std::nullopt;
  next_unclaimed_ = next_unclaimed_.value_or(first_group);
  // Otherwise the groups of a deleted image would look full until the volume runs out of space.
  groups_.settle_all();
  co_return co_await new_region(search);
}

/// Tries the place that has the same distance from the neighbour on the disk as in the file.
Task<RegionPlacement::Found> RegionPlacement::beside(const Search& search, Hole::Neighbour neighbour) {
  const Hole& hole = search.hole;
  const std::size_t index = groups_.find(neighbour.address);
  if (index == groups_.count()) co_return std::nullopt;
  ResourceGroup& group = groups_.at(index);
  // The distance is negative for a neighbour on the right, and the unsigned sum wraps around.
  const BlockNo target(neighbour.address.value + (hole.first.value - neighbour.block.value));
  if (!group.contains(target) || !group.contains(target + (hole.length - 1))) co_return std::nullopt;
  const std::uint32_t at = group.index_of(target);
  const bool is_in_region = lies_in_region(group, neighbour);
  // The neighbours in a fragmented file are scattered, and seldom have space beside them. They are not worth a
  // callback.
  CO_TRY(GroupUse held, co_await use(search, index, is_in_region ? Access::call_back : Access::if_unused));
  if (!held.held()) co_return std::nullopt;
  // Outside a region, the space belongs to this file only if no other file lies between the neighbour and the hole.
  const std::uint32_t near = group.index_of(neighbour.address);
  const std::uint32_t first = is_in_region ? at : std::min(at, near + 1);
  const std::uint32_t length = (is_in_region ? at + hole.length : std::max(at + hole.length, near)) - first;
  if (group.bitmap().run_length(first, length, search.request.window, is_in_region) < length) co_return std::nullopt;
  if (is_in_region) group.set_claimed();
  const bool has_right = std::ranges::any_of(hole.neighbours, [&](auto one) { return one.block > hole.first; });
  if (hole.is_past_eof())
    co_return Place{std::move(held), at, is_in_region || hole.gap == 0 ? Kind::frontier : Kind::growth};
  // The block on the right may be in the next indirect block. The goal must not move back into the gaps before it.
  const bool is_before_goal = search.request.goal > target && search.request.goal - target <= kZoneBlocks;
  co_return Place{std::move(held), at, is_in_region || has_right || is_before_goal ? Kind::filling : Kind::frontier};
}

/// Finds a free run for the hole and the gap before it, if possible where the file would be appended to.
Task<RegionPlacement::Found> RegionPlacement::after_gap(Search& search) {
  const std::size_t own = groups_.find(frontier_of(search.request));
  Found found;
  const auto goes_on = [&found] { return found && !*found; };
  if (own < groups_.count()) found = co_await gap_in(search, own, Access::if_unused);
  for (std::size_t i = 0; goes_on() && i < spares_.count(); ++i)
    found = co_await gap_in(search, spares_.at(i), Access::held_only);
  for (std::size_t i = 1; goes_on() && i < std::min(groups_.count(), kMostScannedGroups); ++i) {
    const std::size_t index = (own + i) % groups_.count();
    const bool is_probe = !groups_.at(index).loaded() || !is_held(index);
    if ((is_probe && search.probes_left == 0) || groups_.at(index).is_claimed() || !may_have_gap(search, index))
      continue;
    found = co_await gap_in(search, index, Access::if_unused);
    if (goes_on() && is_probe) count_failed_probe(search);
  }
  co_return found;
}

bool RegionPlacement::may_have_gap(const Search& search, std::size_t index) const {
  const ResourceGroup& group = groups_.at(index);
  const Time now = volume_.clock.recent();
  const std::uint32_t run = run_for_gap(search.hole);
  return group.room_bound() >= run && group.may_have_room(run, run, now) && !group.is_crowded() && may_use(index);
}

Task<RegionPlacement::Found> RegionPlacement::gap_in(const Search& search, std::size_t index, Access access) {
  if (!may_have_gap(search, index)) co_return std::nullopt;
  CO_TRY(GroupUse held, co_await use(search, index, access));
  if (!held.held() || held->is_crowded()) co_return std::nullopt;
  ResourceGroup& group = held.group();
  AllocationWindow* window = search.request.window;
  const BlockNo frontier = frontier_of(search.request);
  const std::uint32_t from = group.contains(frontier) ? group.index_of(frontier) : group.rotor();
  const BlockRun run = group.bitmap().find_run(from, run_for_gap(search.hole), window, false);
  if (run.length < run_for_gap(search.hole)) co_return std::nullopt;
  if (window != nullptr) {
    // Another file could otherwise choose the same run before this write has begun its transaction.
    window->unlink();
    window->next = group.block_at(run.first);
    group.set_aside(*window, search.hole.gap + search.hole.span);
  }
  co_return Place{std::move(held), run.first + search.hole.gap, Kind::growth};
}

Task<RegionPlacement::Found> RegionPlacement::new_region(Search& search) {
  // The goal of a file with regions is in the group of its newest region (Allotment::next_goal()).
  const std::size_t own = groups_.find(search.request.goal);
  const bool is_large = search.hole.file_blocks >= groups_.total_blocks() / groups_.count();
  Found found;
  const auto goes_on = [&found] { return found && !*found; };
  if (own < groups_.count() && !is_set_apart(search, own))
    found = co_await region_in(search, own, Access::if_unused, false);
  if (goes_on() && !is_large && shared_ && !is_set_apart(search, *shared_))
    found = co_await region_in(search, *shared_, Access::if_unused, false);
  if (!goes_on()) co_return found;

  found = co_await scan(search, *next_unclaimed_, true);
  if (found && *found) {
    next_unclaimed_ = (*found)->use.index();
    if (is_large)
      read_next_unclaimed(search);
    else
      shared_ = next_unclaimed_;
  }
  if (!goes_on()) co_return found;
  next_unclaimed_ = (*next_unclaimed_ + kMostScannedGroups) % groups_.count();
  found = co_await scan(search, shared_.value_or(*next_unclaimed_), false);
  if (found) shared_ = *found ? std::optional((*found)->use.index()) : std::nullopt;

  // The groups that were set apart come last. They need no message, so they also serve beside a hung node.
  for (std::size_t i = 0; goes_on() && i < spares_.count(); ++i)
    found = co_await region_in(search, spares_.at(i), Access::held_only, false);
  if (const std::size_t index = groups_.find(search.hole.dinode); goes_on() && index < groups_.count())
    found = co_await region_in(search, index, Access::held_only, false);
  co_return found;
}

/// True for the groups in which other files are likely to grow. Those files would fill the gaps in the regions.
bool RegionPlacement::is_set_apart(const Search& search, std::size_t index) const {
  return spares_.contains(index) || groups_.at(index).contains(search.hole.dinode);
}

bool RegionPlacement::may_have_region(const Search& search, std::size_t index) const {
  const ResourceGroup& group = groups_.at(index);
  return group.may_have_empty_region() && group.room_bound() >= std::max(kZoneBlocks, search.request.blocks) &&
         may_use(index);
}

bool RegionPlacement::may_use(std::size_t index) const {
  const ResourceGroup& group = groups_.at(index);
  const Time now = volume_.clock.recent();
  return group.may_allocate(now) && (is_held(index) || (!group.lately_given_up(now) && !group.is_refused(now)));
}

void RegionPlacement::count_failed_probe(Search& search) {
  if (--search.probes_left != 0 && volume_.executor.now() < search.deadline) return;
  search.probes_left = 0;
  next_probe_ = volume_.executor.now() + kRegionProbePause;
}

Task<RegionPlacement::Found> RegionPlacement::scan(Search& search, std::size_t first, bool unclaimed_only) {
  const std::size_t most = std::min(groups_.count(), kMostScannedGroups);
  for (std::size_t i = 0; i < most; ++i) {
    const std::size_t index = (first + i) % groups_.count();
    const ResourceGroup& group = groups_.at(index);
    if ((unclaimed_only && group.is_claimed()) || !may_have_region(search, index) || is_set_apart(search, index))
      continue;
    const bool is_probe = !group.loaded() || !is_held(index);
    if (is_probe && search.probes_left == 0) continue;
    Found found = co_await region_in(search, index, Access::if_unused, unclaimed_only);
    if (!found || *found) co_return found;
    if (!is_probe) continue;
    count_failed_probe(search);
    if (search.probes_left != 0) {
      // The next groups are probably full too, or belong to the same node. The scan starts again somewhere else.
      first = volume_.random.below(groups_.count());
      i = 0;
    }
  }
  co_return std::nullopt;
}

Task<RegionPlacement::Found> RegionPlacement::region_in(const Search& search, std::size_t index, Access access,
                                                        bool unclaimed_only) {
  if (!may_have_region(search, index)) co_return std::nullopt;
  CO_TRY(GroupUse held, co_await use(search, index, access));
  if (!held.held()) co_return std::nullopt;
  ResourceGroup& group = held.group();
  if (!group.is_empty_region(group.regions() - 1)) group.set_claimed();
  if (unclaimed_only && group.is_claimed()) co_return std::nullopt;
  // A sequential writer gets ascending regions. Others begin at the end, far from the files that grow from the start.
  std::optional<std::uint32_t> after;
  if (const BlockNo before = search.hole.predecessor; before.value != 0)
    after = group.contains(before) ? group.index_of(before) : 0;
  const std::optional<std::uint32_t> start = group.find_empty_region(after);
  if (!start) co_return std::nullopt;
  group.set_claimed();
  co_return Place{std::move(held), *start + search.hole.offset_in_zone(), Kind::new_region};
}

Task<Result<GroupUse>> RegionPlacement::use(const Search& search, std::size_t index, Access access) {
  const ResourceGroup& group = groups_.at(index);
  const std::uint32_t blocks = search.request.blocks;
  if (!group.may_allocate(volume_.clock.recent()) || group.room_bound() < blocks) co_return GroupUse();
  if (!is_held(index)) {
    co_await wait_for_glock(index, access, search.deadline);
    if (!groups_.is_exclusive_here(index)) co_return GroupUse();
  }
  Result<GroupUse> held = co_await groups_.use(index, blocks);
  if (is_unusable_group(held)) co_return GroupUse();
  if (held && (!group.loaded() || !group.may_allocate(volume_.clock.recent()) || group.available() < blocks))
    co_return GroupUse();
  co_return held;
}

void RegionPlacement::expect(const Hole& hole) {
  if (hole.neighbours.empty()) return;
  const Hole::Neighbour nearest = hole.neighbours.front();
  const std::size_t index = groups_.find(nearest.address);
  if (index < groups_.count() && lies_in_region(groups_.at(index), nearest)) read_ahead(index, Access::call_back);
}

/// Random writes to a new image use up a group's regions within a few dozen requests.
void RegionPlacement::read_next_unclaimed(const Search& search) {
  for (std::size_t i = 1; i <= kMostRegionProbes; ++i) {
    const std::size_t index = (*next_unclaimed_ + i) % groups_.count();
    if (groups_.at(index).is_claimed() || !may_have_region(search, index) || is_set_apart(search, index)) continue;
    read_ahead(index, Access::if_unused);
    return;
  }
}

void RegionPlacement::read_ahead(std::size_t index, Access access) {
  const ResourceGroup& group = groups_.at(index);
  if (group.loaded() || !group.may_allocate(volume_.clock.recent()) || group.room_bound() == 0) return;
  if (reading_.size() < kMostPlacementRequests && reading_.insert(index).second)
    requests_.spawn(read_group(index, access));
}

/// An error shows again when a write needs the group.
Task<void> RegionPlacement::read_group(std::size_t index, Access access) {
  if (!is_held(index)) co_await wait_for_glock(index, access, volume_.executor.now() + kLongestPlacementWait);
  if (is_held(index)) static_cast<void>(co_await groups_.use(index, 1));
  reading_.erase(index);
}

Task<void> RegionPlacement::wait_for_glock(std::size_t index, Access access, Time deadline) {
  const ResourceGroup& group = groups_.at(index);
  const Time now = volume_.executor.now();
  if (access == Access::held_only) co_return;
  if (access == Access::if_unused && (group.lately_given_up(now) || group.is_refused(now))) co_return;
  if (in_flight_.size() < kMostPlacementRequests && in_flight_.emplace(index, now).second)
    requests_.spawn(request_glock(index, access));
  // An overdue request suggests a hung node. Only the first write waits for it, and not each one that follows.
  for (const auto& [other, since] : in_flight_)
    deadline = std::min(deadline, since + kLongestPlacementWait);
  while (in_flight_.contains(index) && volume_.executor.now() < deadline)
    co_await granted_.wait_until(deadline);
}

/// The glock stays cached, so a request that has taken too long still serves later writes.
Task<void> RegionPlacement::request_glock(std::size_t index, Access access) {
  const GlockRef glock = volume_.glocks.get(GlockType::resource_group, groups_.at(index).address().value);
  if (access == Access::call_back)
    static_cast<void>(co_await glock->acquire(GlockMode::exclusive));
  else
    static_cast<void>(co_await glock->attempt(GlockMode::exclusive, LockHow::attempt_unnoticed));
  if (glock->node_mode() != GlockMode::exclusive)
    groups_.at(index).set_refused(volume_.executor.now() + kRefusalRemembered);
  in_flight_.erase(index);
  granted_.notify_all();
}

Task<void> RegionPlacement::close() {
  co_await requests_.join();
}

}  // namespace corral
