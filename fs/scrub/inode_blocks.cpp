#include "fs/scrub/inode_blocks.h"

#include <algorithm>

#include "base/disk/bad_sectors.h"
#include "base/memory/aligned_buffer.h"
#include "fs/scrub/sealing.h"

namespace corral::scrub {

namespace {
/// For speed only. With 4 KiB blocks these reads cover 64 MiB and 4 GiB of a file.
constexpr std::uint64_t kLeastSliceReads = 32;
constexpr std::uint64_t kMostSliceReads = 2048;
}  // namespace

InodeBlocks::InodeBlocks(Filesystem& filesystem, Glock& glock, BitmapCopies* bitmaps, Verdict& verdict)
    : BlockSource(filesystem.volume().geometry, filesystem.volume().device.geometry().size_bytes),
      fs_(filesystem),
      glock_(glock),
      bitmaps_(bitmaps),
      verdict_(verdict) {}

Task<Result<fsck::BlockBytes>> InodeBlocks::read(BlockNo block) {
  if (const auto changed = changes_.find(block); changed != changes_.end()) co_return changed->second;
  if (unreadable_.contains(block)) co_return fsck::BlockBytes(geometry.block_size());
  if (const auto failed = failed_seals_.find(block); failed != failed_seals_.end()) co_return failed->second.bytes;
  if (CancellationToken::is_cancelled()) co_return fail(EINTR);
  fsck::BlockBytes cached;
  if (const BlockRef found = fs_.volume().cache.find(glock_.blocks(), block)) {
    cached.assign(found->bytes().begin(), found->bytes().end());
    // The next commit seals a pinned block.
    if (found->pinned() ? !fs_.epoch().for_sealing() : !is_covered(fs_, cached, block)) uncovered_.insert(block);
    if (!found->clean() || trusts_cache_) co_return cached;
  }
  ++reads_;
  AlignedBuffer buffer(geometry.block_size(), false);
  const Result<bool> read = co_await read_sealed(fs_, block, buffer.span());
  if (!read && !is_damage(read)) co_return std::unexpected(read.error());
  // The files of a journal are read without their glock, and this node may have changed its own meanwhile.
  if (!cached.empty() && verdict_.remedy != Remedy::fsck && (!read || !std::ranges::equal(cached, buffer.span()))) {
    verdict_.add({block,
                  read ? fmt::format("block {} was overwritten on the disk", block.value) : read.error().describe(),
                  "write this node's cached copy"});
    write(block, cached);
    co_return cached;
  }
  if (!read) {
    verdict_.add({block, read.error().describe()});
    unreadable_.insert(block);
    co_return fsck::BlockBytes(geometry.block_size());
  }
  fsck::BlockBytes bytes(buffer.span().begin(), buffer.span().end());
  if (!*read) co_return note_failed_seal(block, std::move(bytes));
  if (!is_covered(fs_, bytes, block)) uncovered_.insert(block);
  co_return bytes;
}

fsck::BlockBytes InodeBlocks::note_failed_seal(BlockNo block, fsck::BlockBytes bytes) {
  const bool is_misplaced = ondisk::seal_of(bytes, block) == ondisk::Seal::misplaced;
  const std::optional<std::size_t> bit = ondisk::find_flipped_bit(bytes, block);
  Error error = ondisk::seal_error(bytes, block);
  if (is_misplaced) std::ranges::fill(bytes, std::byte{0});
  if (bit) ondisk::flip_bit(bytes, *bit);
  failed_seals_.emplace(block, FailedSeal{std::move(error), bytes, is_misplaced, bit});
  return bytes;
}

Task<Result<fsck::BlockBytes>> InodeBlocks::peek(BlockNo block) {
  ++reads_;
  AlignedBuffer buffer(geometry.block_size(), false);
  const Result<> read = co_await read_volume_block(fs_.volume().device.background(), block.value, buffer.span());
  if (is_damage(read)) co_return fsck::BlockBytes(geometry.block_size());
  CO_TRY_VOID(read);
  co_return fsck::BlockBytes(buffer.span().begin(), buffer.span().end());
}

const fsck::BlockBytes& InodeBlocks::as_repaired(BlockNo block) const {
  const auto changed = changes_.find(block);
  return changed != changes_.end() ? changed->second : failed_seals_.at(block).bytes;
}

std::vector<BlockNo> InodeBlocks::uncovered() const {
  std::vector<BlockNo> own;
  for (const BlockNo block : uncovered_)
    if (block == verdict_.object || metadata_.contains(block)) own.push_back(block);
  return own;
}

void InodeBlocks::write(BlockNo block, std::span<const std::byte> bytes) {
  changes_[block].assign(bytes.begin(), bytes.end());
}

bool InodeBlocks::found(fsck::Kind kind, BlockNo block, std::string problem, std::string repair) {
  loses_attributes_ |= kind == fsck::Kind::extended_attributes;
  verdict_.add({block, std::move(problem), std::move(repair)});
  return true;
}

bool InodeBlocks::contains(BlockNo block) const {
  if (bitmaps_ == nullptr) return block > geometry.superblock() && block.value < blocks;
  const ResourceGroups& groups = fs_.allocator().groups();
  return groups.find(block) != groups.count();
}

bool InodeBlocks::suspects_index(BlockNo block) {
  if (contains(block) || block <= geometry.superblock() || block.value >= blocks) return false;
  if (verdict_.is_sound() || verdict_.remedy != Remedy::fsck)
    verdict_.leave_to_fsck(block, fmt::format("inode {}: its block {} is in no resource group of the rindex",
                                              verdict_.object.value, block.value));
  return true;
}

Task<Result<bool>> InodeBlocks::is_used(BlockNo block) {
  if (bitmaps_ == nullptr) co_return false;
  CO_TRY(const auto other, co_await bitmaps_->first_not_in(ondisk::BlockState::used, {block, 1}));
  co_return !other;
}

/// Every name of the inode would need the new number.
std::uint64_t InodeBlocks::new_formal_ino() {
  verdict_.remedy = Remedy::fsck;
  return 1;
}

Task<Result<>> InodeBlocks::expect_state(ondisk::BlockState state, Extent extent) {
  if (bitmaps_ == nullptr || (!verdict_.is_sound() && verdict_.remedy == Remedy::fsck)) co_return Result<>{};
  CO_TRY(const auto other, co_await bitmaps_->first_not_in(state, extent));
  if (other)
    verdict_.leave_to_fsck(*other,
                           fmt::format("inode {}: the bitmap does not have its block {} as {}", verdict_.object.value,
                                       other->value, state == ondisk::BlockState::used ? "used" : "a dinode"));
  co_return Result<>{};
}

bool InodeBlocks::should_yield() const {
  return reads_ >= (glock_.contended() || glock_.wanted_elsewhere() ? kLeastSliceReads : kMostSliceReads);
}

bool InodeBlocks::owns_changes() {
  BlockCache& cache = fs_.volume().cache;
  return std::ranges::all_of(changes_, [&](const auto& change) {
    return !cache.in_use(change.first) || cache.find(glock_.blocks(), change.first) != nullptr;
  });
}

void InodeBlocks::log_changes(Transaction& transaction) {
  CHECK_INVARIANT(glock_.node_mode() == GlockMode::exclusive);
  BlockCache& cache = fs_.volume().cache;
  for (const auto& [number, bytes] : changes_) {
    BlockRef block = cache.find(glock_.blocks(), number);
    if (block == nullptr) block = cache.create(glock_.blocks(), number);
    std::ranges::copy(bytes, transaction.modify(*block).begin());
  }
}

}  // namespace corral::scrub
