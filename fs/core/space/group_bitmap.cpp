#include "fs/core/space/group_bitmap.h"

#include <algorithm>
#include <utility>

namespace corral {

namespace {
/// The bitmap bytes in that block of the group.
std::uint32_t segment_bytes(const GroupArea& area, std::uint32_t segment, const ondisk::Geometry& geometry) {
  const std::uint32_t all = area.blocks() / ondisk::kBlocksPerBitmapByte;
  const std::uint32_t first = geometry.rgrp_first_bitmap_bytes();
  const std::uint32_t next = geometry.rgrp_next_bitmap_bytes();
  if (segment == 0) return std::min(all, first);
  return std::min(all - first - (segment - 1) * next, next);
}
}  // namespace

GroupBitmap::GroupBitmap(const GroupArea& area, std::vector<BlockRef> blocks, const ondisk::Geometry& geometry)
    : area_(area), blocks_(std::move(blocks)), segments_(blocks_.size()) {
  std::uint32_t next = 0;
  for (std::uint32_t i = 0; i < segments_.size(); ++i) {
    Segment& segment = segments_[i];
    const std::uint32_t bytes = segment_bytes(area, i, geometry);
    const StateCounts counts = BitmapView(blocks_[i]->bytes().subspan(ondisk::bitmap_offset(i), bytes)).counts();
    segment.first = std::exchange(next, next + bytes * ondisk::kBlocksPerBitmapByte);
    segment.blocks = bytes * ondisk::kBlocksPerBitmapByte;
    segment.free = segment.longest = counts.free;
    segment.first_free = segment.first;
    counts_as_read_.free += counts.free;
    counts_as_read_.used += counts.used;
    counts_as_read_.unlinked += counts.unlinked;
    counts_as_read_.dinodes += counts.dinodes;
  }
  CHECK_INVARIANT(next == area_.blocks());
  free_ = counts_as_read_.free;
}

GroupBitmap::~GroupBitmap() {
  windows_.clear_and_dispose([](AllocationWindow* window) { window->length = 0; });
}

std::vector<std::byte> GroupBitmap::copy() const {
  std::vector<std::byte> all;
  for (std::uint32_t i = 0; i < segments_.size(); ++i) {
    const auto bytes =
        blocks_[i]->bytes().subspan(ondisk::bitmap_offset(i), segments_[i].blocks / ondisk::kBlocksPerBitmapByte);
    all.insert(all.end(), bytes.begin(), bytes.end());
  }
  return all;
}

std::uint32_t GroupBitmap::longest_run() const {
  return std::ranges::max_element(segments_, {}, &Segment::longest)->longest;
}

bool GroupBitmap::may_have_run(std::uint32_t length) const {
  if (length <= 1) return free_ > 0;
  return std::ranges::any_of(segments_, [length](const Segment& s) { return s.longest >= length; });
}

bool GroupBitmap::idle() const {
  return windows_.empty() &&
         std::ranges::all_of(segments_, [](const Segment& segment) { return segment.held.empty(); });
}

std::uint32_t GroupBitmap::block_with(std::uint32_t index) const {
  CHECK_INVARIANT(index < area_.blocks());
  if (index < segments_.front().blocks) return 0;
  return 1 + (index - segments_.front().blocks) / segments_[1].blocks;
}

BitmapView GroupBitmap::view(std::uint32_t segment) const {
  const std::size_t bytes = segments_[segment].blocks / ondisk::kBlocksPerBitmapByte;
  return BitmapView(blocks_[segment]->bytes().subspan(ondisk::bitmap_offset(segment), bytes));
}

template <class Change>
void GroupBitmap::for_segments(BlockRun run, Change change) const {
  CHECK_INVARIANT(run.first < area_.blocks() && run.length <= area_.blocks() - run.first);
  for (std::uint32_t at = run.first; at < run.end();) {
    const std::uint32_t number = block_with(at);
    Segment& segment = segments_[number];
    const std::uint32_t stop = std::min(run.end(), segment.end());
    change(number, segment, at - segment.first, stop - at);
    at = stop;
  }
}

const AllocationWindow* GroupBitmap::window_from(std::uint32_t index, const AllocationWindow* mine) const {
  const BlockNo block = area_.block_at(index);
  auto at = windows_.upper_bound(block, [](const auto& a, const auto& b) {
    if constexpr (std::is_same_v<std::decay_t<decltype(a)>, BlockNo>)
      return a < b.next;
    else
      return a.next < b;
  });
  if (at != windows_.begin()) {
    auto before = std::prev(at);
    if (&*before != mine && block < before->next + before->length) return &*before;
  }
  if (at != windows_.end() && &*at == mine) ++at;
  return at == windows_.end() ? nullptr : &*at;
}

std::uint32_t GroupBitmap::run_length(std::uint32_t index, std::uint32_t limit, const AllocationWindow* mine,
                                      bool through_windows) const {
  std::uint32_t end = index + std::min(limit, area_.blocks() - index);
  if (!through_windows)
    if (const AllocationWindow* window = window_from(index, mine); window != nullptr)
      end = window->next <= area_.block_at(index) ? index : std::min(end, area_.index_of(window->next));
  std::uint32_t at = index;
  while (at < end) {
    const std::uint32_t number = block_with(at);
    const Segment& segment = segments_[number];
    const std::uint32_t stop = std::min(end, segment.end());
    at = segment.first + view(number).find_taken(at - segment.first, stop - segment.first, segment.held);
    if (at < stop) break;
  }
  return at - index;
}

/// Returns a free extent of `wanted` blocks at or after `from` in the segment, or else the longest. Sets `cut` if
/// windows limited the search.
BlockRun GroupBitmap::search_segment(std::uint32_t number, std::uint32_t from, std::uint32_t wanted,
                                     const AllocationWindow* mine, bool through_windows, bool& cut) const {
  const Segment& segment = segments_[number];
  const BitmapView bitmap = view(number);
  BlockRun best;
  for (std::uint32_t at = from; at < segment.end() && best.length < wanted;) {
    const AllocationWindow* window = through_windows ? nullptr : window_from(at, mine);
    std::uint32_t stop = segment.end();
    std::uint32_t next = stop;
    if (window != nullptr && window->next < area_.block_at(segment.end())) {
      cut = true;
      stop = window->next <= area_.block_at(at) ? at : area_.index_of(window->next);
      next = area_.index_of(window->next) + window->length;
    }
    const BlockRun run = bitmap.find_run(at - segment.first, stop - segment.first, wanted, segment.held);
    if (run.length > best.length) best = {segment.first + run.first, run.length};
    at = next;
  }
  return best;
}

BlockRun GroupBitmap::find_run(std::uint32_t from, std::uint32_t wanted, const AllocationWindow* mine,
                               bool through_windows) const {
  if (from >= area_.blocks()) from = 0;
  BlockRun best;
  const auto count = static_cast<std::uint32_t>(segments_.size());
  const std::uint32_t start = block_with(from);
  for (std::uint32_t i = 0; i < count && best.length < wanted; ++i) {
    const std::uint32_t number = (start + i) % count;
    Segment& segment = segments_[number];
    const std::uint32_t target = std::min(wanted, segment.longest);  // no need to look further
    if (target <= best.length) continue;
    // This stops allocations with the same goal from rescanning the same blocks.
    segment.first_free = segment.first + view(number).find_free(segment.first_free - segment.first, segment.held);
    from = i == 0 ? std::max(from, segment.first_free) : segment.first_free;
    bool cut = false;
    BlockRun run = search_segment(number, from, target, mine, through_windows, cut);
    if (run.length < target) {
      if (from > segment.first_free)
        run = search_segment(number, segment.first_free, target, mine, through_windows, cut);
      if (!cut && run.length < target) segment.longest = run.length;
    }
    if (run.length < wanted && run.length > 0 && run.end() == segment.end())
      run.length = run_length(run.first, wanted, mine, through_windows);
    if (run.length > best.length) best = run;
  }
  return best;
}

void GroupBitmap::put_states(Transaction& transaction, BlockRun run, ondisk::BlockState state) {
  for_segments(run, [&](std::uint32_t number, Segment& segment, std::uint32_t first, std::uint32_t count) {
    const std::size_t bytes = segment.blocks / ondisk::kBlocksPerBitmapByte;
    set_states(transaction.modify(*blocks_[number]).subspan(ondisk::bitmap_offset(number), bytes), first, count, state);
  });
}

/// Removes the blocks from the allocatable count.
void GroupBitmap::subtract_free(BlockRun run) {
  for_segments(run, [](std::uint32_t, Segment& segment, std::uint32_t, std::uint32_t count) {
    CHECK_INVARIANT(segment.free >= count);
    segment.free -= count;
    segment.longest = std::min(segment.longest, segment.free);
  });
  free_ -= run.length;
}

void GroupBitmap::take(Transaction& transaction, BlockRun run, ondisk::BlockState state, const AllocationWindow* mine) {
  CHECK_INVARIANT(run.length > 0 && run.length <= free_);
  CHECK_INVARIANT(run_length(run.first, run.length, nullptr, true) == run.length);
  while (const AllocationWindow* window = window_from(run.first, mine)) {
    if (window->next >= area_.block_at(run.end())) break;
    windows_.erase_and_dispose(windows_.iterator_to(*window), [](AllocationWindow* stolen) { stolen->length = 0; });
  }
  put_states(transaction, run, state);
  subtract_free(run);
}

void GroupBitmap::give_back(Transaction& transaction, BlockRun run) {
  put_states(transaction, run, ondisk::BlockState::free);
  for_segments(run, [](std::uint32_t, Segment& segment, std::uint32_t first, std::uint32_t count) {
    segment.held.add(first, count, segment.blocks);
  });
}

void GroupBitmap::change(Transaction& transaction, std::uint32_t index, ondisk::BlockState state) {
  put_states(transaction, {index, 1}, state);
}

void GroupBitmap::hold(BlockRun run) {
  for_segments(run, [](std::uint32_t, Segment& segment, std::uint32_t first, std::uint32_t count) {
    segment.held.add(first, count, segment.blocks);
  });
  subtract_free(run);
}

void GroupBitmap::unhold(BlockRun run) {
  for_segments(run, [](std::uint32_t, Segment& segment, std::uint32_t first, std::uint32_t count) {
    segment.held.remove(first, count);
    segment.free += count;
    segment.longest = segment.free;
    segment.first_free = std::min(segment.first_free, segment.first + first);
  });
  free_ += run.length;
}

void GroupBitmap::set_aside(AllocationWindow& window, std::uint32_t length) {
  CHECK_INVARIANT(!window.is_linked() && area_.contains(window.next) && length > 0);
  window.length = length;
  windows_.insert(window);
}

bool GroupBitmap::all_in(ondisk::BlockState state, BlockRun run) const {
  bool all = true;
  for_segments(run, [&](std::uint32_t number, Segment&, std::uint32_t first, std::uint32_t count) {
    all = all && view(number).all_in(state, first, count);
  });
  return all;
}

ondisk::BlockState GroupBitmap::state_of(std::uint32_t index) const {
  const std::uint32_t number = block_with(index);
  return view(number).at(index - segments_[number].first);
}

std::uint32_t GroupBitmap::find_state(ondisk::BlockState state, std::uint32_t from) const {
  for (std::uint32_t at = from; at < area_.blocks();) {
    const std::uint32_t number = block_with(at);
    const Segment& segment = segments_[number];
    at = segment.first + view(number).find(state, at - segment.first);
    if (at < segment.end()) return at;
  }
  return area_.blocks();
}

BlockRun GroupBitmap::next_free_run(std::uint32_t from) const {
  for (std::uint32_t at = from; at < area_.blocks();) {
    const std::uint32_t number = block_with(at);
    const Segment& segment = segments_[number];
    at = segment.first + view(number).find_free(at - segment.first, segment.held);
    if (at < segment.end())
      return {at, view(number).find_taken(at - segment.first, segment.blocks, segment.held) + segment.first - at};
  }
  return {};
}

}  // namespace corral
