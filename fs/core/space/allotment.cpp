#include <algorithm>
#include <limits>
#include <utility>

#include "fs/core/space/allocator_impl.h"

namespace corral {

namespace {
/// The limits of an allocation window: this size, and this share of its group's free space.
constexpr std::uint64_t kWindowBytes = 32u << 20;
constexpr std::uint32_t kWindowShare = 4;
constexpr std::uint32_t kLeastWindow = 8;
/// An extent at the goal is good enough if it holds this share of the request.
constexpr std::uint32_t kGoalShare = 4;

bool is_frontier(RegionPlacement::Kind kind) {
  return kind == RegionPlacement::Kind::frontier || kind == RegionPlacement::Kind::growth;
}

void add_growth(AllocationWindow& window, std::uint32_t blocks) {
  window.grown += std::min(blocks, std::numeric_limits<std::uint32_t>::max() - window.grown);
}
}  // namespace

Allotment::Allotment() = default;
Allotment::Allotment(Allotment&&) noexcept = default;
Allotment& Allotment::operator=(Allotment&&) noexcept = default;
Allotment::~Allotment() = default;

Allotment::State::~State() {
  if (aside) take_from_aside();
  while (!provisioned.empty())
    next_provisioned(reserved);
  if (use.held()) use->unreserve(reserved);
}

std::uint32_t Allotment::log_blocks() const {
  return state_ ? state_->log_blocks : 0;
}

std::uint32_t Allotment::available() const {
  return state_ ? state_->reserved : 0;
}

Result<Extent> Allotment::take_blocks(Transaction& transaction, std::uint32_t wanted) {
  return take_blocks(transaction, wanted, state_ ? state_->request.owner : Ownership{});
}

Result<Extent> Allotment::take_blocks(Transaction& transaction, std::uint32_t wanted, Ownership owner) {
  CHECK_INVARIANT(wanted > 0);
  if (available() == 0) return fail(ENOSPC, "more blocks were allocated than were reserved");
  AllocationWindow* window = state_->request.window;
  const BlockRun run = state_->choose(std::min(wanted, state_->reserved), window);
  TRY_VOID(state_->take(transaction, run, ondisk::BlockState::used, owner));
  if (window != nullptr && !state_->placed) state_->move_window(*window, run);
  return Extent{state_->use->block_at(run.first), run.length};
}

Result<Extent> Allotment::take_data(Transaction& transaction, FileBlock first, std::uint32_t wanted, Ownership owner) {
  if (available() == 0 || !state_->placed) return take_blocks(transaction, wanted, owner);
  wanted = std::min(wanted, state_->reserved);
  BlockRun run = state_->provisioned.empty() ? state_->choose_placed(first, wanted) : BlockRun{};
  if (run.length == 0) run = state_->choose(wanted, nullptr);
  TRY_VOID(state_->take(transaction, run, ondisk::BlockState::used, owner));
  AllocationWindow* window = state_->request.window;
  if (window != nullptr && is_frontier(state_->placed->kind)) {
    // The window must also have space for the gaps of the next writes.
    if (first == state_->placed->hole.first) add_growth(*window, state_->placed->hole.gap);
    state_->move_window(*window, run);
  }
  return Extent{state_->use->block_at(run.first), run.length};
}

/// A goal within a region would send the file's next ordinary allocation to the places of other blocks.
BlockNo Allotment::next_goal(BlockNo goal, BlockNo last) const {
  if (!state_ || !state_->placed || is_frontier(state_->placed->kind)) return last;
  return state_->placed->kind == RegionPlacement::Kind::new_region ? state_->use->first_block() : goal;
}

BlockRun Allotment::State::choose_placed(FileBlock block, std::uint32_t wanted) const {
  CHECK_INVARIANT(block >= placed->hole.first && block - placed->hole.first < placed->hole.span);
  const std::uint32_t at = placed->index + static_cast<std::uint32_t>(block - placed->hole.first);
  if (at >= use->blocks()) return {};
  return {at, use->bitmap().run_length(at, wanted, nullptr, true)};
}

Result<BlockNo> Allotment::set_dinode_aside() {
  CHECK_INVARIANT(available() > 0 && !state_->aside);
  const bool is_provisioned = !state_->provisioned.empty();
  BlockRun run = state_->choose(1, nullptr);
  if (run.length == 0) return state_->none_found();
  if (!is_provisioned) run = state_->impl.spares.place_dinode(state_->use.index(), run).value_or(run);
  ResourceGroup& group = state_->use.group();
  group.unreserve(1);
  --state_->reserved;
  group.hold(run);
  state_->aside = run;
  return group.block_at(run.first);
}

/// The reservation's owner may allocate the block that was set aside.
void Allotment::State::take_from_aside() {
  use->unhold(*std::exchange(aside, std::nullopt));
  use->reserve(1);
  ++reserved;
}

Result<Allotment::NewDinode> Allotment::take_dinode(Transaction& transaction, ondisk::BlockState state) {
  CHECK_INVARIANT(state == ondisk::BlockState::dinode || state == ondisk::BlockState::unlinked);
  BlockRun run;
  if (state_ && state_->aside) {
    run = *state_->aside;
    state_->take_from_aside();
  } else {
    if (available() == 0) return fail(ENOSPC, "more blocks were allocated than were reserved");
    run = state_->choose(1, nullptr);
  }
  TRY_VOID(state_->take(transaction, run, state, state_->request.owner));
  return NewDinode{state_->use->block_at(run.first),
                   state_->use->next_generation(transaction, state_->impl.volume.formal_number_offset)};
}

BlockRun Allotment::State::choose(std::uint32_t wanted, const AllocationWindow* window) {
  if (!provisioned.empty()) return next_provisioned(wanted);
  BlockRun run = choose(wanted, window, false);
  if (run.length == 0) run = choose(wanted, window, true);
  return run;
}

BlockRun Allotment::State::choose(std::uint32_t wanted, const AllocationWindow* window, bool through_windows) {
  ResourceGroup& group = use.group();
  // The indirect blocks of a placed file go to the start of the group, which has no regions. A growing file may have
  // left its gaps there, so its indirect blocks follow the data.
  if (placed) {
    const bool follows = placed->kind == RegionPlacement::Kind::growth;
    const BlockRun run = group.bitmap().find_run(follows ? placed->index + placed->hole.span : 0, wanted,
                                                 follows ? request.window : nullptr, through_windows);
    return {run.first, std::min(run.length, wanted)};
  }
  std::uint32_t ahead = 0;
  if (window != nullptr && window->next.value != 0) {
    if (group.contains(window->next)) {
      const std::uint32_t next = group.index_of(window->next);
      const std::uint32_t length = group.bitmap().run_length(next, wanted, window, through_windows);
      if (length > 0) return {next, length};
    }
    ahead = blocks_ahead(*window);
  }
  std::uint32_t from = group.rotor();
  if (group.contains(request.goal)) {
    // The goal may be the inode's last block, and then the next one is just as good.
    from = group.index_of(request.goal);
    if (from + 1 < group.blocks() && group.bitmap().state_of(from) != ondisk::BlockState::free) ++from;
    const std::uint32_t length = group.bitmap().run_length(from, wanted, window, through_windows);
    if (length > 0 && length >= wanted / kGoalShare) return {from, length};
  }
  BlockRun run = group.bitmap().find_run(from, wanted + ahead, window, through_windows);
  run.length = std::min(run.length, wanted);
  return run;
}

std::uint32_t Allotment::State::blocks_ahead(const AllocationWindow& window) const {
  const auto most = static_cast<std::uint32_t>(kWindowBytes >> impl.volume.geometry.block_shift());
  return std::min({std::max(window.grown, kLeastWindow), most, use->available() / kWindowShare});
}

void Allotment::State::move_window(AllocationWindow& window, BlockRun taken) {
  ResourceGroup& group = use.group();
  const bool grows_on = window.next.value != 0;
  add_growth(window, taken.length);
  if (window.next == group.block_at(taken.first) && window.length > taken.length) {
    window.next += taken.length;  // keeps the windows in order
    window.length -= taken.length;
    return;
  }
  window.unlink();
  window.next = group.block_at(taken.end());
  window.length = 0;
  // A file that was written once may never grow; one that was written twice is likely to.
  if (!grows_on || taken.end() >= group.blocks()) return;
  const std::uint32_t free = group.bitmap().run_length(taken.end(), blocks_ahead(window), &window, false);
  if (free > 0) group.set_aside(window, free);
}

std::unexpected<Error> Allotment::State::none_found() const {
  use->set_damaged();
  return fail_corrupt("resource group {}: no free block is found although some are counted; unmount and run fsck",
                      use->address().value);
}

Result<> Allotment::State::take(Transaction& transaction, BlockRun run, ondisk::BlockState state, Ownership owner) {
  ResourceGroup& group = use.group();
  if (run.length == 0) return none_found();
  for (std::uint32_t i = 0; i < run.length; ++i) {
    const BlockNo block = use->block_at(run.first + i);
    if (!impl.volume.cache.in_use(block)) continue;
    group.set_damaged();
    return fail_corrupt("resource group {}: block {} is marked free but in use; unmount and run fsck",
                        group.address().value, block.value);
  }
  promise.give_up(std::min<std::uint64_t>(run.length, promise.blocks()));
  project.blocks.give_up(std::min<std::uint64_t>(run.length, project.blocks.blocks()));
  const std::uint32_t dinodes = state == ondisk::BlockState::used ? 0 : 1;
  project.inodes.give_up(std::min<std::uint64_t>(dinodes, project.inodes.blocks()));
  TRY_VOID(impl.quota.charge(transaction, owner, run.length, dinodes));
  group.unreserve(run.length);
  reserved -= run.length;
  const std::uint32_t rotor = group.rotor();
  group.take(transaction, run, state, request.window);
  if (placed) group.set_rotor(rotor);
  impl.change_statfs(transaction, -std::int64_t{run.length}, dinodes);
  return {};
}

}  // namespace corral
