#include "fs/core/space/resource_group.h"

#include <algorithm>
#include <utility>

#include "base/ondisk/checksum.h"
#include "base/ondisk/validate.h"
#include "fs/core/space/formal_numbers.h"

namespace corral {

namespace {
constexpr Duration kRememberedFor = std::chrono::seconds(10);
/// At least this share of a group lies before its regions. It holds their indirect blocks with any block size.
constexpr std::uint32_t kShareBeforeRegions = 32;

Result<> check_header_type(std::span<const std::byte> bytes, BlockNo number, const ondisk::Geometry&) {
  return ondisk::check_meta_header(bytes, number, ondisk::MetaType::resource_group);
}

Result<> check_bitmap_type(std::span<const std::byte> bytes, BlockNo number, const ondisk::Geometry&) {
  return ondisk::check_meta_header(bytes, number, ondisk::MetaType::resource_group_bitmap);
}

const char* name_of(ondisk::BlockState state) {
  switch (state) {
    case ondisk::BlockState::free:
      return "free";
    case ondisk::BlockState::used:
      return "used";
    case ondisk::BlockState::unlinked:
      return "unlinked dinode";
    case ondisk::BlockState::dinode:
      return "dinode";
  }
  return "unknown";
}

}  // namespace

ResourceGroup::ResourceGroup(const ondisk::ResourceGroupIndexEntry& entry) : GroupArea(entry), last_free_(entry.data) {}

std::uint32_t ResourceGroup::room_bound() const {
  return loaded_ ? available() : last_free_;
}

Task<Result<>> ResourceGroup::load(BlockCache& cache, BlockOwner& owner, std::uint32_t least_free) {
  auto result = co_await read(cache, owner, least_free);
  if (!result && result.error().kind() == ErrorKind::corrupt) damaged_ = true;
  if (result && (loaded_ || last_free_ == 0)) unreadable_until_ = {};
  co_return result;
}

void ResourceGroup::read_header_ahead(BlockCache& cache, BlockOwner& owner) const {
  cache.read_ahead({{&owner, address()}}, check_header_type);
}

Task<Result<>> ResourceGroup::read(BlockCache& cache, BlockOwner& owner, std::uint32_t least_free) {
  const ondisk::Geometry& geometry = cache.geometry();
  CO_TRY(BlockRef first, co_await cache.read(owner, address(), check_header_type));
  ondisk::ResourceGroupIndexEntry entry;
  entry.addr = address().value;
  entry.length = length_blocks();
  entry.data0 = first_block().value;
  entry.data = blocks();
  entry.bitmap_bytes = blocks() / ondisk::kBlocksPerBitmapByte;
  CO_TRY_VOID(ondisk::check_rgrp(first->bytes(), entry));
  const auto& disk = first->as<ondisk::ResourceGroup>();
  last_free_ = free_as_read_ = disk.free;
  counted_ = true;
  no_allocate_ = (disk.flags & ondisk::kRgrpNoAllocate) != 0;
  if (last_free_ < least_free) co_return Result<>{};

  std::vector<BlockRef> bitmaps;
  bitmaps.reserve(length_blocks());
  bitmaps.push_back(std::move(first));
  std::vector<BlockNo> rest;
  rest.reserve(length_blocks() - 1);
  for (std::uint32_t i = 1; i < length_blocks(); ++i)
    rest.push_back(address() + i);
  cache.read_ahead(owner, rest, check_bitmap_type);
  for (BlockNo block : rest) {
    CO_TRY(BlockRef bitmap, co_await cache.read(owner, block, check_bitmap_type));
    bitmaps.push_back(std::move(bitmap));
  }
  auto loaded = std::make_unique<Loaded>(*this, std::move(bitmaps), geometry);
  CO_TRY_VOID(check_counts(*loaded));
  loaded_ = std::move(loaded);
  co_return Result<>{};
}

Result<> ResourceGroup::check_counts(const Loaded& loaded) const {
  const StateCounts& counts = loaded.bitmap.counts_as_read();
  const auto& disk = loaded.header->as<ondisk::ResourceGroup>();
  if (disk.free == counts.free && disk.dinodes == counts.dinodes + counts.unlinked) return {};
  return fail_corrupt(
      "resource group {}: the header counts {} free blocks and {} dinodes, the bitmap {} and {}; unmount and run fsck",
      address().value, disk.free.value(), disk.dinodes.value(), counts.free, counts.dinodes + counts.unlinked);
}

void ResourceGroup::unload() {
  CHECK_INVARIANT(loaded_ && loaded_->reserved == 0);
  last_free_ = header().free;
  had_unlinked_ = has_unlinked();
  was_crowded_ = is_crowded();
  loaded_.reset();
}

void ResourceGroup::forget(Time now) {
  CHECK_INVARIANT(reserved() == 0);
  remembered_ = {.until = now + kRememberedFor, .free = last_free_, .longest = last_free_};
  if (loaded_) {
    remembered_.free = header().free;
    remembered_.longest = loaded_->bitmap.longest_run();
  }
  ++times_forgotten_;
  loaded_.reset();
  last_free_ = blocks();
  counted_ = false;
  had_unlinked_ = false;
  was_crowded_ = lacks_empty_region_ = claimed_ = false;
  no_allocate_ = false;
}

bool ResourceGroup::may_have_room(std::uint32_t blocks, std::uint32_t run, Time now) const {
  if (loaded_) return available() >= blocks && loaded_->bitmap.may_have_run(run);
  return now >= remembered_.until || (remembered_.free >= blocks && remembered_.longest >= run);
}

std::uint32_t ResourceGroup::regions() const {
  return (blocks() - blocks() / kShareBeforeRegions) / kZoneBlocks;
}

bool ResourceGroup::is_start_of_region(std::uint32_t index) const {
  return index >= start_of_region(0) && index < blocks() && (blocks() - index) % kZoneBlocks == 0;
}

bool ResourceGroup::is_empty_region(std::uint32_t region) const {
  CHECK_INVARIANT(region < regions());
  return bitmap().run_length(start_of_region(region), kZoneBlocks, nullptr, true) == kZoneBlocks;
}

std::optional<std::uint32_t> ResourceGroup::find_empty_region(std::optional<std::uint32_t> after) const {
  if (!may_have_empty_region()) return std::nullopt;
  const std::uint32_t count = regions();
  const std::uint32_t next =
      after && *after >= start_of_region(0) ? (*after - start_of_region(0)) / kZoneBlocks + 1 : 0;
  bool any_empty = false;
  for (std::uint32_t i = 0; i < count; ++i) {
    const std::uint32_t region = after ? (next + i) % count : count - 1 - i;
    if (!is_empty_region(region)) continue;
    if (bitmap().run_length(start_of_region(region), kZoneBlocks, nullptr, false) == kZoneBlocks)
      return start_of_region(region);
    any_empty = true;
  }
  // A window goes away unnoticed, so a region within one still counts.
  lacks_empty_region_ = !any_empty;
  return std::nullopt;
}

bool ResourceGroup::is_crowded() const {
  if (!loaded_) return was_crowded_;
  // A sequential writer leaves less than two regions free when it enters the last one.
  if (header().dinodes >= regions() || bitmap().free() < 2 * kZoneBlocks) return false;
  return !find_empty_region(std::nullopt) && lacks_empty_region_;
}

bool ResourceGroup::idle() const {
  return loaded_->reserved == 0 && loaded_->freed.empty() && loaded_->bitmap.idle();
}

void ResourceGroup::reserve(std::uint32_t count) {
  CHECK_INVARIANT(count <= available());
  loaded_->reserved += count;
}

void ResourceGroup::unreserve(std::uint32_t count) {
  CHECK_INVARIANT(count <= loaded_->reserved);
  loaded_->reserved -= count;
}

const ondisk::ResourceGroup& ResourceGroup::header() const {
  return loaded_->header->as<ondisk::ResourceGroup>();
}

/// Like the kernel, fill in the fields that older versions left 0 whenever a header is written. rg_skip is unchanged.
template <class Change>
void ResourceGroup::change_header(Transaction& transaction, Change change) {
  auto& disk = transaction.modify_as<ondisk::ResourceGroup>(*loaded_->header);
  change(disk);
  disk.data0 = first_block().value;
  disk.data = blocks();
  disk.bitmap_bytes = blocks() / ondisk::kBlocksPerBitmapByte;
  disk.crc = ondisk::rgrp_crc(disk);
}

void ResourceGroup::take(Transaction& transaction, BlockRun run, ondisk::BlockState state,
                         const AllocationWindow* mine) {
  const bool dinode = state != ondisk::BlockState::used;
  CHECK_INVARIANT(!dinode || run.length == 1);
  loaded_->bitmap.take(transaction, run, state, mine);
  loaded_->rotor = run.end() < blocks() ? run.end() : 0;
  if (state == ondisk::BlockState::unlinked) ++loaded_->unlinked;
  change_header(transaction, [&](ondisk::ResourceGroup& disk) {
    disk.free = disk.free - run.length;
    if (dinode) disk.dinodes = disk.dinodes + 1;
  });
}

std::uint64_t ResourceGroup::next_generation(Transaction& transaction, std::uint64_t offset) {
  const FormalNumber chosen = choose_formal_number(header().inode_generation, offset);
  change_header(transaction, [&](ondisk::ResourceGroup& disk) { disk.inode_generation = chosen.next_counter; });
  return chosen.number;
}

void ResourceGroup::set_aside(AllocationWindow& window, std::uint32_t length) {
  loaded_->bitmap.set_aside(window, length);
}

Result<> ResourceGroup::expect_states(BlockRun run, ondisk::BlockState state, const char* what) {
  for (std::uint32_t at = run.first; at < run.end(); ++at)
    if (const ondisk::BlockState found = bitmap().state_of(at); found != state) {
      damaged_ = true;
      return fail_corrupt("resource group {}: block {} {} is {} in the bitmap, expected {}; unmount and run fsck",
                          address().value, block_at(at).value, what, name_of(found), name_of(state));
    }
  return {};
}

Result<> ResourceGroup::give_back(Transaction& transaction, BlockRun run, std::uint64_t set) {
  if (!bitmap().all_in(ondisk::BlockState::used, run))
    return expect_states(run, ondisk::BlockState::used, "to be freed");
  ++times_freed_;
  loaded_->bitmap.give_back(transaction, run);
  if (!loaded_->freed.empty() && loaded_->freed.back().set == set && loaded_->freed.back().run.end() == run.first)
    loaded_->freed.back().run.length += run.length;
  else
    loaded_->freed.push_back({set, run});
  change_header(transaction, [&](ondisk::ResourceGroup& disk) {
    disk.free = disk.free + run.length;
    disk.flags = disk.flags & ~ondisk::kRgrpTrimmed;
  });
  return {};
}

Result<> ResourceGroup::give_back_dinode(Transaction& transaction, std::uint32_t index, std::uint64_t set) {
  TRY_VOID(expect_states({index, 1}, ondisk::BlockState::unlinked, "to be freed"));
  if (header().dinodes == 0 || loaded_->unlinked == 0) {
    damaged_ = true;
    return fail_corrupt("resource group {}: block {} is a dinode, but the header counts none; unmount and run fsck",
                        address().value, block_at(index).value);
  }
  loaded_->bitmap.change(transaction, index, ondisk::BlockState::used);
  --loaded_->unlinked;
  change_header(transaction, [](ondisk::ResourceGroup& disk) { disk.dinodes = disk.dinodes - 1; });
  return give_back(transaction, {index, 1}, set);
}

Result<> ResourceGroup::change_dinode(Transaction& transaction, std::uint32_t index, ondisk::BlockState from,
                                      ondisk::BlockState to) {
  TRY_VOID(expect_states({index, 1}, from, "whose links change"));
  loaded_->bitmap.change(transaction, index, to);
  if (to == ondisk::BlockState::unlinked)
    ++loaded_->unlinked;
  else
    --loaded_->unlinked;
  return {};
}

void ResourceGroup::settle(std::uint64_t committed_set, std::vector<BlockRun>* keep) {
  while (!loaded_->freed.empty() && loaded_->freed.front().set <= committed_set) {
    const BlockRun run = loaded_->freed.front().run;
    loaded_->freed.pop_front();
    if (keep != nullptr)
      keep->push_back(run);
    else
      unhold(run);
  }
}

void ResourceGroup::hold(BlockRun run) {
  loaded_->bitmap.hold(run);
}

void ResourceGroup::unhold(BlockRun run) {
  loaded_->bitmap.unhold(run);
  lacks_empty_region_ = claimed_ = false;
}

void ResourceGroup::set_flag(Transaction& transaction, std::uint32_t flag, bool on) {
  change_header(transaction,
                [&](ondisk::ResourceGroup& disk) { disk.flags = on ? disk.flags | flag : disk.flags & ~flag; });
}

}  // namespace corral
