#include "fs/core/space/allocator.h"

#include <algorithm>
#include <utility>

#include "fs/core/space/allocator_impl.h"

namespace corral {

namespace {

/// Requests of at least so many blocks look for a group where they are likely to get a good part of them in one run.
constexpr std::uint32_t kLargeRequest = 16;
constexpr std::uint32_t kGoodRun = 128;
/// Each full group that a search has read lets it read so many more headers at once.
constexpr std::size_t kHeadersAheadPerGroup = 8;
constexpr std::size_t kMostHeadersAhead = 128;
/// An allocation accepts a crowded group after it has read so many.
constexpr std::size_t kMostCrowdedRead = 16;
/// The search for unlinked dinodes reads so many groups at a time.
constexpr std::size_t kGlimpsedAtOnce = 32;

template <class T>
bool is_no_space(const Result<T>& result) {
  return !result && result.error().code() == ENOSPC;
}

/// For a first pass: room for all that is wished, not too scattered.
bool is_roomy(const ResourceGroup& group, const AllotmentRequest& request, Time now) {
  const std::uint32_t wanted = request.blocks + request.wished;
  const bool large = wanted >= kLargeRequest;
  return group.may_have_room(large ? wanted : request.blocks, large ? std::min(wanted, kGoodRun) : 1, now);
}

}  // namespace

Ownership ownership_of(const ondisk::Dinode& dinode) {
  return {dinode.uid, dinode.gid, (dinode.flags & ondisk::kDinodeSystem) == 0, ondisk::project_of(dinode)};
}

Allocator::Impl::Impl(Allocator& owner, Volume& context)
    : self(owner),
      volume(context),
      tree(context, owner),
      groups(context),
      spares(context, groups),
      placement(context, groups, spares),
      statfs(context),
      totals(context, statfs),
      quota(context, owner, tree),
      discards_done(context.executor),
      work(context.executor),
      background(context.executor) {}

Allocator::Allocator(Volume& volume) : impl_(std::make_unique<Impl>(*this, volume)) {}
Allocator::~Allocator() = default;

Task<Result<>> Allocator::open(SystemFiles files) {
  CO_TRY_VOID(co_await impl_->groups.open(impl_->tree, std::move(files.rindex)));
  CO_TRY_VOID(co_await impl_->statfs.open(std::move(files.statfs), std::move(files.statfs_change)));
  CO_TRY_VOID(co_await impl_->quota.open(std::move(files.quota), std::move(files.quota_change)));
  impl_->groups.on_unlinked_found = [this](std::span<const BlockNo> found) {
    if (on_unlinked_found) on_unlinked_found(found);
  };
  if (impl_->volume.options.discard)
    impl_->groups.on_settled = [this](std::size_t index, std::vector<BlockRun> runs) {
      impl_->discard_later(index, std::move(runs));
    };
  impl_->background.spawn(impl_->run_worker());
  co_return Result<>{};
}

Task<void> Allocator::close() {
  impl_->closing = true;
  impl_->work.set();
  co_await impl_->spares.close();
  co_await impl_->placement.close();
  co_await impl_->background.join();
  impl_->quota.close();
  impl_->statfs.close();
  impl_->groups.close();
}

void Allocator::note_commit() {
  if (impl_->volume.options.discard) impl_->groups.settle_all();
}

void Allocator::forget_group(BlockNo header) {
  impl_->spares.forget(header);
  impl_->groups.forget(header);
}

void Allocator::expect_allocations() {
  impl_->spares.expect_allocations(impl_->recent_group());
}

void Allocator::expect_orphans() {
  impl_->spares.expect_dinodes();
  expect_allocations();
}

bool Allocator::is_remote(BlockNo block) const {
  const std::size_t index = impl_->groups.find(block);
  return index != impl_->groups.count() && !impl_->groups.is_exclusive_here(index);
}

void Allocator::expect_to_fill(const Hole& hole) {
  impl_->placement.expect(hole);
}

void Allocator::stop_taking_spares() {
  impl_->spares.stop();
}

Task<void> Allocator::forget_system_file(BlockNo inode) {
  impl_->quota.forget_records(inode);
  if (!impl_->groups.forget_index(inode)) co_return;
  impl_->work.set();
  // Where it fails, so does whatever needs what lies beyond; then there is something to say.
  static_cast<void>(co_await impl_->volume.device.refresh_size());
}

void Allocator::drop_unused() {
  impl_->groups.drop_unused();
}

Task<void> Allocator::Impl::run_worker() {
  while (!closing) {
    co_await work.wait();
    work.reset();
    if (statfs_sync_wanted && !closing) {
      // What failed here, or comes when the volume is about to be frozen, is tried again at the next sync; a failed
      // journal has been reported by itself.
      statfs_sync_wanted = false;
      if (const auto changing = volume.try_change()) static_cast<void>(co_await statfs.sync());
    }
    // Soon, so that the next change of the index is told to this node, too. A failure shows when the index is needed.
    if (!closing) static_cast<void>(co_await groups.refresh());
    co_await discard_queued();
  }
}

void Allocator::Impl::change_statfs(Transaction& transaction, std::int64_t free, std::int64_t dinodes) {
  statfs.change(transaction, free, dinodes);
  totals.counted();
  if (!statfs.beyond_percent(volume.options.statfs_percent)) return;
  statfs_sync_wanted = true;
  work.set();
}

Task<Result<Allotment>> Allocator::allot(AllotmentRequest request) {
  CO_TRY(Impl::Prepared prepared, co_await impl_->prepare(request, {}));
  co_return std::move(prepared.first);
}

Task<Result<std::pair<Allotment, Release>>> Allocator::allot_and_release(AllotmentRequest request,
                                                                         std::vector<BlockNo> blocks) {
  std::vector<Extent> extents;
  extents.reserve(blocks.size());
  for (BlockNo block : blocks)
    extents.push_back({block, 1});
  co_return co_await impl_->prepare(request, std::move(extents));
}

Task<Result<Release>> Allocator::prepare_release(std::vector<BlockNo> blocks) {
  std::vector<Extent> extents;
  extents.reserve(blocks.size());
  for (BlockNo block : blocks)
    extents.push_back({block, 1});
  co_return co_await prepare_release(std::move(extents));
}

Task<Result<Release>> Allocator::prepare_release(std::vector<Extent> extents) {
  CO_TRY_VOID(impl_->volume.check_writable());
  if (!impl_->totals.noticed()) co_await impl_->totals.have_noticed();
  CO_TRY_VOID(co_await impl_->groups.refresh());
  const auto sorted = impl_->sort_extents(extents);
  CO_TRY(QuotaTable::Room room, co_await impl_->quota.prepare());
  CO_TRY(Impl::Locked locked, co_await impl_->lock_groups(sorted, impl_->groups.count(), 0));
  Release release = impl_->make_release(std::move(locked.parts), sorted);
  release.state_->room = std::move(room);
  co_return release;
}

std::vector<Allocator::Impl::GroupExtents> Allocator::Impl::sort_extents(std::span<const Extent> extents) const {
  std::vector<GroupExtents> sorted;
  for (const Extent& extent : extents) {
    const std::size_t index = groups.find(extent.start);
    if (index == groups.count()) continue;
    CHECK_INVARIANT(groups.find(extent.start + (extent.length - 1)) == index);
    auto place = std::ranges::lower_bound(sorted, index, {}, &GroupExtents::index);
    if (place == sorted.end() || place->index != index) place = sorted.insert(place, {index, {}});
    place->extents.push_back(extent);
  }
  return sorted;
}

Release Allocator::Impl::make_release(std::vector<Release::State::Part> parts, std::span<const GroupExtents> extents) {
  Release release;
  release.state_ = std::make_unique<Release::State>(*this);
  for (std::size_t i = 0; i < parts.size(); ++i) {
    if (!parts[i].use.held()) {
      release.state_->damaged_groups.push_back(extents[i].index);
      continue;
    }
    parts[i].use.set_worked_on();
    auto& blocks = parts[i].bitmap_blocks;
    blocks.push_back(0);  // the header
    for (const Extent& extent : extents[i].extents) {
      const std::uint32_t first = parts[i].use->index_of(extent.start);
      const std::uint32_t last = parts[i].use->bitmap().block_with(first + extent.length - 1);
      for (std::uint32_t block = parts[i].use->bitmap().block_with(first); block <= last; ++block)
        if (blocks.back() != block) blocks.push_back(block);
    }
    std::ranges::sort(blocks);
    const auto repeated = std::ranges::unique(blocks);
    blocks.erase(repeated.begin(), repeated.end());
  }
  std::erase_if(parts, [](const Release::State::Part& part) { return !part.use.held(); });
  release.state_->parts = std::move(parts);
  return release;
}

Allotment Allocator::Impl::make_allotment(GroupUse use, const AllotmentRequest& request) {
  ResourceGroup& group = use.group();
  CHECK_INVARIANT(group.available() >= request.blocks);
  auto state = std::make_unique<Allotment::State>(*this, request);
  state->request.hole = nullptr;  // the allotment outlives it
  state->reserved = request.blocks + std::min(request.wished, group.available() - request.blocks);
  group.reserve(state->reserved);
  use.set_worked_on();
  state->use = std::move(use);
  state->log_blocks =
      1 + std::min(state->reserved, group.length_blocks() - 1) + StatfsCounters::kLogBlocks + quota.log_blocks();
  Allotment allotment;
  allotment.state_ = std::move(state);
  return allotment;
}

/// `candidate` is an additional group to be tried for an allocation; groups.count() for none.
Task<Result<Allocator::Impl::Locked>> Allocator::Impl::lock_groups(std::span<const GroupExtents> extents,
                                                                   std::size_t candidate, std::uint32_t least_free) {
  Locked locked;
  bool wanted = candidate < groups.count();
  for (const GroupExtents& part : extents) {
    if (wanted && candidate <= part.index) {
      CO_TRY(locked.candidate, co_await use_candidate(candidate, least_free));
      wanted = false;
    }
    const bool again = locked.candidate.held() && locked.candidate.index() == part.index;
    Result<GroupUse> use = co_await groups.use(part.index, 0, again);
    if (!use && !is_damage(use)) co_return std::unexpected(use.error());
    locked.parts.push_back({use ? *std::move(use) : GroupUse(), {}});
  }
  if (wanted) {
    CO_TRY(locked.candidate, co_await use_candidate(candidate, least_free));
  }
  co_return locked;
}

Task<Result<GroupUse>> Allocator::Impl::use_candidate(std::size_t index, std::uint32_t least_free) {
  auto use = co_await groups.use(index, least_free);
  if (is_unusable_group(use)) co_return GroupUse();
  co_return use;
}

std::size_t Allocator::Impl::first_candidate(const AllotmentRequest& request) {
  if (request.spread) return volume.random.below(groups.count());
  std::size_t index = groups.count();
  if (request.window != nullptr) index = groups.find(request.window->next);
  if (index == groups.count()) index = groups.find(request.goal);
  if (index == groups.count()) index = recent_group();
  const auto has_room = [&](const ResourceGroup& group) {
    const Time now = volume.clock.recent();
    return group.may_allocate(now) && group.room_bound() >= request.blocks && is_roomy(group, request, now);
  };
  if (!volume.glocks.clustered()) return index;
  // Data in a crowded group would take the places of sparse files' blocks. A dinode stays near its directory.
  const auto has_open_room = [&](const ResourceGroup& group) { return has_room(group) && !group.is_crowded(); };
  if (request.dinodes == 0)
    if (const std::optional<std::size_t> open = spares.choose(index, std::nullopt, std::cref(has_open_room)))
      return *open;
  return spares.choose(index, request.dinodes != 0 ? std::optional(request.goal) : std::nullopt, std::cref(has_room))
      .value_or(index);
}

std::size_t Allocator::Impl::recent_group() {
  if (!recent) {
    // Nodes begin in different places, so that they rarely meet: the golden ratio spreads any number of them.
    const std::uint64_t fraction = volume.journal->id().value * std::uint64_t{0x9E3779B9} % (1ull << 32);
    recent = static_cast<std::size_t>(fraction * groups.count() >> 32);
  }
  return *recent;
}

Task<Result<Allocator::Impl::Prepared>> Allocator::Impl::find_group(AllotmentRequest request,
                                                                    std::span<const GroupExtents> extents,
                                                                    Choice choice) {
  if (request.blocks > groups.most_free()) co_return fail(ENOSPC);
  const bool picky = choice != Choice::any;
  const std::size_t start = first_candidate(request);
  // Counting first costs a second lock request if the group has space, so it needs a reason.
  bool expects_full = !picky;
  std::size_t headers_read = 0;
  std::size_t crowded_read = 0;
  std::size_t ahead_until = 0;
  for (std::size_t i = 0; i < groups.count() && crowded_read < kMostCrowdedRead; ++i) {
    const std::size_t index = (start + i) % groups.count();
    ResourceGroup& group = groups.at(index);
    if (!group.may_allocate(volume.clock.recent()) || group.room_bound() < request.blocks) continue;
    if (picky && !is_roomy(group, request, volume.clock.recent())) continue;
    if (choice == Choice::apart && group.lately_given_up(volume.clock.recent())) continue;
    if (choice == Choice::uncrowded && group.is_crowded()) continue;
    if (!group.is_counted() && (expects_full || group.was_short_of(request.blocks))) {
      if (i >= ahead_until) {
        ahead_until = std::min(i + std::min(kHeadersAheadPerGroup * headers_read, kMostHeadersAhead), groups.count());
        co_await groups.count_ahead(index, ahead_until - i);
      }
      ++headers_read;
      const Result<> counted = co_await groups.count_free(index);
      if (!is_unusable_group(counted)) CO_TRY_VOID(counted);
      if (!group.may_allocate(volume.clock.recent()) || group.room_bound() < request.blocks) continue;
    }
    expects_full = true;
    CO_TRY(Locked locked, co_await lock_groups(extents, index, request.blocks));
    if (!locked.candidate.held() || !group.loaded() || !group.may_allocate(volume.clock.recent())) continue;
    if (group.available() < request.blocks || (picky && !is_roomy(group, request, volume.clock.recent()))) continue;
    if (choice == Choice::uncrowded && group.is_crowded()) {
      ++crowded_read;
      continue;
    }

    Prepared prepared;
    prepared.second = make_release(std::move(locked.parts), extents);
    prepared.first = make_allotment(std::move(locked.candidate), request);
    if (!groups.at(index).contains(request.goal)) recent = index;
    // The history's file is made by the first mount, whose applications may never write.
    if (choice == Choice::apart && request.owner.charged) spares.note_allocation(index, request.dinodes != 0);
    co_return prepared;
  }
  if (!picky) groups.tighten_most_free();
  co_return fail(ENOSPC);
}

Task<Result<Allocator::Impl::Prepared>> Allocator::Impl::find_place(AllotmentRequest request) {
  CO_TRY(std::optional<RegionPlacement::Place> place, co_await placement.find(request, recent_group()));
  if (!place) co_return fail(ENOSPC);
  Prepared prepared;
  prepared.second = make_release({}, {});
  prepared.first = make_allotment(std::move(place->use), request);
  Allotment::State& state = *prepared.first.state_;
  state.placed = {*request.hole, place->index, place->kind};
  if (place->kind == RegionPlacement::Kind::new_region) {
    state.region_claim.next = state.use->block_at(place->index);
    state.use->set_aside(state.region_claim, request.hole->span);
  }
  spares.expect_allocations(recent_group());
  co_return prepared;
}

Result<> Allocator::Impl::room_is_out_of_reach(std::uint32_t blocks) {
  if (blocks > groups.most_free()) return {};
  for (std::size_t index = 0; index < groups.count(); ++index) {
    const ResourceGroup& group = groups.at(index);
    if (!group.is_damaged() && group.out_of_reach(volume.clock.recent()) && group.room_bound() >= blocks)
      return fail_device(EIO, "{}: the only free space is in unusable resource groups, such as {}",
                         volume.device.name(), group.address().value);
  }
  return {};
}

/// Blocks come first, so that two requests never wait for each other's promises.
Task<Result<ProjectPromises>> Allocator::Impl::promise_project(const AllotmentRequest& request) {
  const auto [of_blocks, of_inodes] = QuotaId::of_project(request.owner.project);
  const bool may_wait = request.may_wait_for_frees;
  ProjectPromises promises;
  CO_TRY(promises.blocks, co_await quota.promise_project(of_blocks, request.blocks, request.wished, may_wait));
  CO_TRY(promises.inodes, co_await quota.promise_project(of_inodes, request.dinodes, 0, may_wait));
  co_return promises;
}

Task<Result<Allocator::Impl::Prepared>> Allocator::Impl::prepare(AllotmentRequest request,
                                                                 std::vector<Extent> extents) {
  CO_TRY_VOID(volume.check_writable());
  if (!totals.noticed()) co_await totals.have_noticed();
  CO_TRY_VOID(co_await groups.refresh());
  const auto sorted = sort_extents(extents);
  QuotaTable::Room room;
  QuotaTable::Room release_room;
  QuotaTable::Promise promise;
  // The quota file's own growth is charged to no quota and must not wait for a quota sync.
  if (request.owner.charged) {
    CO_TRY(room, co_await quota.prepare());
  }
  if (!extents.empty()) {
    CO_TRY(release_room, co_await quota.prepare());
  }
  Result<ProjectPromises> project;
  if (request.owner.project != 0) {
    project = co_await promise_project(request);
    if (!project && project.error().code() == EDQUOT && request.may_wait_for_frees) {
      // Deleted files may still be counted, here or in other nodes' unmerged changes.
      if (self.before_no_space) co_await self.before_no_space();
      co_await totals.await_expected_frees(std::bind_front(&Allocator::state_of, &self));
      co_await totals.gather();
      project = co_await promise_project(request);
    }
    if (!project) co_return std::unexpected(project.error());
    request.wished =
        static_cast<std::uint32_t>(std::min<std::uint64_t>(request.wished, project->blocks.blocks() - request.blocks));
  }
  if (!request.exempt_from_limits) {
    CO_TRY(promise, co_await quota.promise(request.owner, request.blocks, request.wished));
    request.wished =
        static_cast<std::uint32_t>(std::min<std::uint64_t>(request.wished, promise.blocks() - request.blocks));
  }
  const Choice alone = request.dinodes == 0 ? Choice::uncrowded : Choice::roomy;
  const Choice first = volume.glocks.clustered() ? Choice::apart : alone;
  CHECK_INVARIANT(request.hole == nullptr || extents.empty());
  auto prepared = request.hole != nullptr ? co_await find_place(request) : co_await find_group(request, sorted, first);
  if (is_no_space(prepared) && request.hole != nullptr) prepared = co_await find_group(request, sorted, first);
  if (is_no_space(prepared) && first != Choice::roomy) prepared = co_await find_group(request, sorted, Choice::roomy);
  if (is_no_space(prepared)) prepared = co_await find_group(request, sorted, Choice::any);
  if (is_no_space(prepared)) {
    // What was freed can be used when that is committed (and discarded).
    CO_TRY_VOID(co_await volume.journal->flush());
    groups.settle_all();
    co_await discards_finished();
    prepared = co_await find_group(request, sorted, Choice::any);
  }
  // Inodes being freed may themselves wait for the sync that lets the quota file grow.
  if (is_no_space(prepared) && self.before_no_space && request.owner.charged && request.may_wait_for_frees) {
    co_await self.before_no_space();
    co_await totals.await_expected_frees(std::bind_front(&Allocator::state_of, &self));
    CO_TRY_VOID(co_await volume.journal->flush());
    groups.settle_all();
    co_await discards_finished();
    prepared = co_await find_group(request, sorted, Choice::any);
  }
  if (is_no_space(prepared)) CO_TRY_VOID(room_is_out_of_reach(request.blocks));
  if (!prepared) co_return prepared;
  put_dinodes_first(request);
  if (must_provision()) CO_TRY_VOID(co_await provision(*prepared->first.state_));
  prepared->first.state_->room = std::move(room);
  prepared->first.state_->promise = std::move(promise);
  prepared->first.state_->project = *std::move(project);
  prepared->second.state_->room = std::move(release_room);
  co_return prepared;
}

Task<Result<ondisk::BlockState>> Allocator::state_of(BlockNo block) {
  CO_TRY_VOID(co_await impl_->groups.refresh());
  const std::size_t index = impl_->groups.find(block);
  if (index == impl_->groups.count()) co_return fail(ESTALE, "block {} is in no resource group", block.value);
  CO_TRY(GroupUse use, co_await impl_->groups.use(index, 0));
  co_return use->bitmap().state_of(use->index_of(block));
}

/// Memory is consulted first, because a group that this node gives up meanwhile is written before.
Task<void> Allocator::Impl::look_for_unlinked(std::size_t index, std::vector<std::size_t>& suspects) {
  if (!groups.at(index).has_unlinked()) {
    const std::optional<ResourceGroups::Glimpse> seen = co_await groups.glimpse(index, true);
    if (seen && !seen->has_unlinked) co_return;
  }
  suspects.push_back(index);
}

Task<Result<>> Allocator::Impl::visit_unlinked(std::vector<std::size_t> suspects, const UnlinkedVisitor& visit) {
  std::ranges::sort(suspects);
  for (const std::size_t index : suspects) {
    std::vector<BlockNo> found;
    {
      CO_TRY(const GroupUse use, co_await use_candidate(index, 0));
      for (std::uint32_t at = 0; use.held() && at < use->blocks(); ++at) {
        at = use->bitmap().find_state(ondisk::BlockState::unlinked, at);
        if (at < use->blocks()) found.push_back(use->block_at(at));
      }
    }
    for (const BlockNo block : found)
      CO_TRY_VOID(co_await visit(block));
  }
  co_return Result<>{};
}

Task<Result<>> Allocator::for_each_unlinked(UnlinkedVisitor visit, std::function<bool()> must_stop) {
  CO_TRY_VOID(co_await impl_->groups.refresh());
  for (std::size_t index = 0; index < impl_->groups.count();) {
    if (index != 0 && must_stop && must_stop()) co_return fail(ECANCELED);
    std::vector<std::size_t> suspects;
    Scope looks(impl_->volume.executor);
    for (const std::size_t end = std::min(index + kGlimpsedAtOnce, impl_->groups.count()); index < end; ++index)
      looks.spawn(impl_->look_for_unlinked(index, suspects));
    co_await looks.join();
    CO_TRY_VOID(co_await impl_->visit_unlinked(std::move(suspects), visit));
  }
  co_return Result<>{};
}

Task<Result<>> Allocator::for_each_held_unlinked(UnlinkedVisitor visit) {
  std::vector<std::size_t> suspects;
  for (std::size_t index = 0; index < impl_->groups.count(); ++index)
    if (impl_->groups.at(index).has_unlinked()) suspects.push_back(index);
  co_await impl_->volume.executor.yield();  // do not re-enter the caller
  co_return co_await impl_->visit_unlinked(std::move(suspects), visit);
}

std::uint64_t Allocator::usable_of(std::uint64_t free_blocks) const {
  return impl_->groups.usable_of(free_blocks);
}

ResourceGroups& Allocator::groups() {
  return impl_->groups;
}

QuotaTable& Allocator::quota() {
  return impl_->quota;
}

StatfsCounters& Allocator::statfs() {
  return impl_->statfs;
}

SharedTotals& Allocator::totals() {
  return impl_->totals;
}

LogHeaderExtras Allocator::header_extras() const {
  LogHeaderExtras extras;
  impl_->statfs.add_to(extras);
  impl_->quota.add_to(extras);
  return extras;
}

}  // namespace corral
