#include "fs/core/space/resource_groups.h"

#include <algorithm>
#include <cstring>

#include "base/memory/aligned_buffer.h"
#include "base/ondisk/validate.h"
#include "fs/core/system_inode.h"

namespace corral {

namespace {
/// Share of the block cache's memory that groups out of use may keep, and how many are looked at to get below it.
constexpr std::uint64_t kLoadedShare = 8;
constexpr std::size_t kUnloadAttempts = 8;
/// How long allocations leave a group alone that the device could not read.
constexpr Duration kUnreadableFor = std::chrono::seconds(5);
/// For speed only: a hung node may be the master of a group that the allocation will not need.
constexpr Duration kLongestCountAhead = std::chrono::milliseconds(20);
}  // namespace

GroupUse::~GroupUse() {
  if (groups_ != nullptr) groups_->leave(index_);
}

ResourceGroup& GroupUse::group() const {
  return groups_->at(index_);
}

bool GroupUse::overdue() const {
  return groups_->slots_[index_].active->glock->overdue();
}

void GroupUse::set_worked_on() const {
  groups_->slots_[index_].active->glock->set_worked_on();
}

ResourceGroups::ResourceGroups(Volume& volume)
    : volume_(volume), refreshing_(volume.executor), changed_(volume.executor) {}

ResourceGroups::~ResourceGroups() {
  close();
}

void ResourceGroups::close() {
  unused_.clear();
  for (Slot& slot : slots_)
    CHECK_INVARIANT(slot.active == nullptr || slot.active->users == 0);
  slots_.clear();
  rindex_.reset();
}

Task<Result<>> ResourceGroups::open(MetadataTree& tree, InodeRef rindex) {
  tree_ = &tree;
  rindex_ = std::move(rindex);
  CO_TRY(LockedInode inode, co_await lock_system_inode(volume_, rindex_, GlockMode::shared));
  CO_TRY(const auto entries, co_await read_index(inode));
  CO_TRY_VOID(check_device_has(entries.back()));
  co_return add(entries);
}

Result<> ResourceGroups::check_device_has(const ondisk::ResourceGroupIndexEntry& last) const {
  const std::uint64_t end_bytes = volume_.geometry.offset_bytes(BlockNo(last.data0 + last.data));
  const std::uint64_t size_bytes = volume_.device.geometry().size_bytes;
  if (end_bytes <= size_bytes) return {};
  return fail_device(EIO,
                     "{}: the volume was grown to {} bytes, but here the device has {}: rescan the disk on this host",
                     volume_.device.name(), end_bytes, size_bytes);
}

Task<Result<std::vector<ondisk::ResourceGroupIndexEntry>>> ResourceGroups::read_index(const LockedInode& rindex) {
  using Entry = ondisk::ResourceGroupIndexEntry;
  const std::uint64_t size = rindex.size_bytes();
  if (size == 0 || size % sizeof(Entry) != 0)
    co_return fail_corrupt("rindex: {} bytes, expected a multiple of {}", size, sizeof(Entry));
  std::vector<Entry> entries;
  // Entries may straddle the pieces in which the file is read.
  std::vector<std::byte> carry;
  CO_TRY_VOID(
      co_await read_system_file(volume_, *tree_, rindex, [&](std::span<const std::byte> piece, BlockNo) -> Result<> {
        carry.insert(carry.end(), piece.begin(), piece.end());
        const std::size_t whole = carry.size() / sizeof(Entry) * sizeof(Entry);
        for (std::size_t at = 0; at < whole; at += sizeof(Entry))
          entries.push_back(ondisk::view<Entry>(carry, at));
        carry.erase(carry.begin(), carry.begin() + static_cast<std::ptrdiff_t>(whole));
        return {};
      }));
  co_return entries;
}

Result<> ResourceGroups::add(std::span<const ondisk::ResourceGroupIndexEntry> entries) {
  const std::uint64_t volume_blocks = volume_.device.geometry().size_bytes >> volume_.geometry.block_shift();
  for (const ondisk::ResourceGroupIndexEntry& entry : entries) {
    TRY_VOID(ondisk::check_rindex_entry(entry, count(), volume_.geometry, volume_blocks));
    if (!std::exchange(staged_, false)) slots_.push_back({ResourceGroup(entry), nullptr});
    CHECK_INVARIANT(slots_.back().group.address().value == entry.addr);
    volume_.system_extents.add(BlockNo(entry.addr), entry.length);
    total_blocks_ += entry.data;
    most_free_.reset();
  }
  const auto address = [](const Slot& slot) { return slot.group.address(); };
  if (!std::ranges::is_sorted(slots_, {}, address)) std::ranges::sort(slots_, {}, address);
  for (std::size_t i = 1; i < slots_.size(); ++i) {
    const ResourceGroup& before = slots_[i - 1].group;
    if (before.first_block() + before.blocks() > slots_[i].group.address())
      return fail_corrupt("rindex: resource groups {} and {} overlap", before.address().value,
                          slots_[i].group.address().value);
  }
  return {};
}

void ResourceGroups::stage(const ondisk::ResourceGroupIndexEntry& entry) {
  CHECK_INVARIANT(!staged_ && !index_stale_);
  slots_.push_back({ResourceGroup(entry), nullptr});
  staged_ = true;
}

Task<void> ResourceGroups::unstage() {
  if (!staged_) co_return;
  const BlockNo address = slots_.back().group.address();
  forget(address);
  CHECK_INVARIANT(slots_.back().active == nullptr);
  slots_.pop_back();
  staged_ = false;
  // The next attempt writes the group past the cache again, perhaps with another size.
  const GlockRef glock = volume_.glocks.get(GlockType::resource_group, address.value);
  if (!volume_.withdrawn) co_await volume_.cache.release(glock->blocks());
}

bool ResourceGroups::forget_index(BlockNo inode) {
  if (rindex_ == nullptr || rindex_->address() != inode) return false;
  index_stale_ = true;
  return true;
}

Task<Result<>> ResourceGroups::refresh() {
  if (!index_stale_) co_return Result<>{};
  const Mutex::Guard guard = co_await refreshing_.lock();
  if (!index_stale_) co_return Result<>{};
  CO_TRY(LockedInode inode, co_await lock_system_inode(volume_, rindex_, GlockMode::shared));
  co_return co_await refresh(inode);
}

/// The index only ever grows at its end, by groups behind all others, so numbers of groups stay what they are.
Task<Result<>> ResourceGroups::refresh(const LockedInode& rindex) {
  if (!index_stale_) co_return Result<>{};
  CO_TRY(const auto entries, co_await read_index(rindex));
  if (entries.size() < slots_.size())
    co_return fail_corrupt("rindex: {} entries, there were {}", entries.size(), slots_.size());
  const auto added = std::span(entries).subspan(slots_.size());
  if (!added.empty()) {
    CO_TRY_VOID(co_await volume_.device.refresh_size());
    CO_TRY_VOID(check_device_has(added.back()));
    const ResourceGroup& last = slots_.back().group;
    if (added.front().addr < (last.first_block() + last.blocks()).value)
      co_return fail_corrupt("rindex: resource group {} was added before the end of the volume",
                             added.front().addr.value());
    CO_TRY_VOID(add(added));
    volume_.log.info("the volume has grown by {} resource groups", added.size());
  }
  index_stale_ = false;
  co_return Result<>{};
}

std::size_t ResourceGroups::find(BlockNo block) const {
  auto behind = std::ranges::upper_bound(slots_, block, {}, [](const Slot& slot) { return slot.group.address(); });
  if (behind == slots_.begin()) return count();
  const auto slot = std::prev(behind);
  return slot->group.contains(block) ? static_cast<std::size_t>(slot - slots_.begin()) : count();
}

bool ResourceGroups::is_exclusive_here(std::size_t index) const {
  const Glock* glock = volume_.glocks.find({GlockType::resource_group, slots_[index].group.address().value});
  return glock != nullptr && glock->node_mode() == GlockMode::exclusive && !glock->overdue();
}

Task<Result<GroupUse>> ResourceGroups::use(std::size_t index, std::uint32_t least_free, bool again) {
  Slot& slot = slots_[index];
  while (!again && slot.active != nullptr && slot.active->holder.held() && slot.active->glock->overdue()) {
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    co_await changed_.wait_interruptibly();
  }
  GroupUse use = enter(index);
  if (!slot.active->holder.held() || !slot.group.loaded()) CO_TRY_VOID(co_await bring_up(index, least_free));
  if (slot.group.loaded()) settle(index);
  co_return use;
}

/// Counts a user, which has no glock yet.
GroupUse ResourceGroups::enter(std::size_t index) {
  Slot& slot = slots_[index];
  if (slot.active == nullptr) {
    slot.active = std::make_unique<Active>();
    slot.active->index = index;
    slot.active->glock = volume_.glocks.get(GlockType::resource_group, slot.group.address().value);
  } else if (slot.active->is_linked()) {
    unused_.erase(unused_.iterator_to(*slot.active));
  }
  ++slot.active->users;
  return GroupUse(this, index);
}

Task<Result<>> ResourceGroups::wait_while_busy(const Active& active) {
  while (active.busy) {
    if (CancellationToken::is_cancelled()) co_return fail(EINTR);
    co_await changed_.wait_interruptibly();
  }
  co_return Result<>{};
}

Task<Result<>> ResourceGroups::load(Slot& slot, std::uint32_t least_free) {
  const bool was_left_out = slot.group.out_of_reach(volume_.clock.recent());
  const Result<> loaded = co_await slot.group.load(volume_.cache, slot.active->glock->blocks(), least_free);
  if (slot.group.loaded()) {
    loaded_bytes_ += bytes_of(slot.group);
    note_unlinked(slot.group);
  }
  if (is_unusable_group(loaded) && !was_left_out) leave_out(slot.group, loaded.error());
  co_return loaded;
}

void ResourceGroups::leave_out(ResourceGroup& group, const Error& error) {
  any_left_out_ = true;
  volume_.damage.add({DamageReport::Kind::group, group.address(), error});
  if (group.is_damaged()) {
    volume_.log.error("resource group {} is damaged, and its free space is not used: {}", group.address().value,
                      error.describe());
  } else {
    group.set_unreadable(volume_.clock.recent() + kUnreadableFor);
    volume_.log.warning("resource group {} is not used for allocation for {} s: {}", group.address().value,
                        kUnreadableFor / std::chrono::seconds(1), error.describe());
  }
}

/// The free count of a destroyed header is unknown. The other groups bound the result, exactly once all were read.
std::uint64_t ResourceGroups::usable_of(std::uint64_t free_blocks) const {
  if (!any_left_out_) return free_blocks;
  std::uint64_t in_others = 0;
  for (const Slot& slot : slots_) {
    if (slot.group.is_unusable())
      free_blocks -= std::min<std::uint64_t>(free_blocks, slot.group.free_as_read());
    else
      in_others += slot.group.free_bound();
  }
  return std::min(free_blocks, in_others);
}

Task<Result<>> ResourceGroups::count_free(std::size_t index) {
  Slot& slot = slots_[index];
  const GroupUse entered = enter(index);
  CO_TRY_VOID(co_await wait_while_busy(*slot.active));
  if (slot.group.is_counted()) co_return Result<>{};
  CHECK_INVARIANT(!slot.group.loaded());
  slot.active->busy = true;
  Result<GlockHolder> shared;
  if (!slot.active->holder.held()) shared = co_await slot.active->glock->acquire(GlockMode::shared);
  const Result<> counted = shared ? co_await load(slot, kHeaderOnly) : std::unexpected(shared.error());
  slot.active->busy = false;
  changed_.notify_all();
  co_return counted;
}

Task<void> ResourceGroups::read_header_ahead(const ResourceGroup& group, Signal& done) {
  const GlockRef glock = volume_.glocks.get(GlockType::resource_group, group.address().value);
  const auto holder = co_await glock->attempt(GlockMode::shared, LockHow::attempt_unnoticed);
  if (holder && *holder) group.read_header_ahead(volume_.cache, glock->blocks());
  done.notify_all();
}

Task<void> ResourceGroups::count_ahead(std::size_t first, std::size_t groups) {
  Signal done(volume_.executor);
  Scope attempts(volume_.executor);
  for (std::size_t i = 0; i < groups; ++i) {
    const ResourceGroup& group = at((first + i) % count());
    if (!group.is_counted() && !group.is_unusable()) attempts.spawn(read_header_ahead(group, done));
  }
  const Time limit = volume_.executor.now() + kLongestCountAhead;
  while (attempts.running() != 0)
    if (!co_await done.wait_until(limit)) break;
}

Task<std::optional<ResourceGroups::Glimpse>> ResourceGroups::glimpse(std::size_t index, bool with_bitmaps) {
  const ondisk::Geometry& geometry = volume_.geometry;
  const BlockNo address = at(index).address();
  AlignedBuffer blocks(geometry.block_size(), false);
  if (!co_await volume_.device.read(geometry.offset_bytes(address), blocks.span())) co_return std::nullopt;
  if (!ondisk::check_meta_header(blocks.span(), address, ondisk::MetaType::resource_group)) co_return std::nullopt;
  const auto header = ondisk::view<ondisk::ResourceGroup>(blocks.span());
  Glimpse seen{.free = header.free};
  // Most groups of a large volume hold no dinodes.
  if (!with_bitmaps || header.dinodes == 0) co_return seen;
  blocks = AlignedBuffer(bytes_of(at(index)), false);
  if (!co_await volume_.device.read(geometry.offset_bytes(address), blocks.span())) co_return std::nullopt;
  for (std::uint32_t i = 0; i < at(index).length_blocks() && !seen.has_unlinked; ++i) {
    const auto block = blocks.span().subspan(std::size_t{i} * geometry.block_size(), geometry.block_size());
    const BitmapView bitmap(block.subspan(ondisk::bitmap_offset(i)));
    seen.has_unlinked = bitmap.find(ondisk::BlockState::unlinked, 0) < bitmap.blocks();
  }
  co_return seen;
}

void ResourceGroups::tighten_most_free() {
  std::uint32_t most = 0;
  for (const Slot& slot : slots_)
    if (!slot.group.is_damaged()) most = std::max(most, slot.group.free_bound());
  most_free_ = most;
}

Task<Result<>> ResourceGroups::bring_up(std::size_t index, std::uint32_t least_free) {
  Slot& slot = slots_[index];
  CO_TRY_VOID(co_await wait_while_busy(*slot.active));
  if (slot.active->holder.held() && slot.group.loaded()) co_return Result<>{};
  slot.active->busy = true;
  Result<> result;
  if (!slot.active->holder.held()) {
    auto holder = co_await slot.active->glock->acquire(GlockMode::exclusive);
    if (holder)
      slot.active->holder = *std::move(holder);
    else
      result = std::unexpected(std::move(holder).error());
  }
  if (result && !slot.group.loaded()) result = co_await load(slot, least_free);
  slot.active->busy = false;
  changed_.notify_all();
  co_return result;
}

void ResourceGroups::settle(std::size_t index) {
  ResourceGroup& group = slots_[index].group;
  if (!group.awaits_commit()) return;
  const std::uint64_t committed = volume_.journal->committed_set();
  std::vector<BlockRun> runs;
  group.settle(committed, on_settled ? &runs : nullptr);
  if (!group.awaits_commit()) awaiting_.erase(index);
  if (!runs.empty()) on_settled(index, std::move(runs));
}

void ResourceGroups::settle_all() {
  for (auto at = awaiting_.begin(); at != awaiting_.end();)
    settle(*at++);
}

void ResourceGroups::note_unlinked(const ResourceGroup& group) {
  if (!on_unlinked_found || group.unlinked_count() == 0) return;
  std::vector<BlockNo> found;
  for (std::uint32_t at = 0;; ++at) {
    at = group.bitmap().find_state(ondisk::BlockState::unlinked, at);
    if (at >= group.blocks()) break;
    found.push_back(group.block_at(at));
  }
  on_unlinked_found(found);
}

void ResourceGroups::leave(std::size_t index) {
  Active& active = *slots_[index].active;
  CHECK_INVARIANT(active.users > 0);
  if (--active.users > 0) return;
  CHECK_INVARIANT(slots_[index].group.reserved() == 0);
  active.holder.release();
  changed_.notify_all();
  if (!slots_[index].group.loaded()) {
    slots_[index].active.reset();
    return;
  }
  unused_.push_back(active);
  const std::uint64_t limit = volume_.options.cache_bytes / kLoadedShare;
  if (loaded_bytes_ > limit) unload_beyond(limit);
}

void ResourceGroups::forget(BlockNo address) {
  auto place = std::ranges::lower_bound(slots_, address, {}, [](const Slot& slot) { return slot.group.address(); });
  if (place == slots_.end() || place->group.address() != address) return;
  CHECK_INVARIANT(place->active == nullptr || !place->active->holder.held());
  awaiting_.erase(static_cast<std::size_t>(place - slots_.begin()));
  if (place->group.loaded()) loaded_bytes_ -= bytes_of(place->group);
  place->group.forget(volume_.clock.now());
  most_free_.reset();
  if (place->active == nullptr || place->active->users != 0) return;
  if (place->active->is_linked()) unused_.erase(unused_.iterator_to(*place->active));
  place->active.reset();
}

void ResourceGroups::unload_beyond(std::uint64_t limit_bytes) {
  auto at = unused_.begin();
  for (std::size_t i = 0; i < kUnloadAttempts && at != unused_.end() && loaded_bytes_ > limit_bytes; ++i) {
    Slot& slot = slots_[at->index];
    settle(at->index);
    if (!slot.group.idle()) {
      ++at;
      continue;
    }
    at = unused_.erase(at);
    slot.group.unload();
    loaded_bytes_ -= bytes_of(slot.group);
    slot.active.reset();
  }
}

void ResourceGroups::drop_unused() {
  // Each round passes over the groups that must stay.
  for (std::size_t left = unused_.size() / kUnloadAttempts + 1; left > 0; --left) {
    unload_beyond(0);
    // A list must not be spliced whole in front of its own end: Boost would lose all of it.
    if (unused_.size() > kUnloadAttempts)
      unused_.splice(unused_.end(), unused_, unused_.begin(), std::next(unused_.begin(), kUnloadAttempts));
  }
}

std::uint64_t ResourceGroups::bytes_of(const ResourceGroup& group) const {
  return std::uint64_t{group.length_blocks()} << volume_.geometry.block_shift();
}

}  // namespace corral
