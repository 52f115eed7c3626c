#include "fs/core/data/partial_blocks.h"

#include <algorithm>
#include <utility>

#include "base/memory/aligned_buffer.h"
#include "base/memory/memory_reserve.h"
#include "fs/core/data/dirty_data.h"

namespace corral {

namespace {
constexpr std::uint64_t kMostOverwriteAhead = 512U << 10;
constexpr std::uint64_t kOverwriteAheadGrowth = 4;
/// A longer write needs one block in many, so a readahead would mostly fetch bytes that are about to be replaced.
constexpr std::size_t kLongestShortWrite = 64U << 10;
constexpr std::uint64_t kPartialBlockCacheShare = 16;
}  // namespace

std::span<const std::byte> PartialBlocks::find(std::uint64_t block) const {
  const auto found = blocks_.find(block);
  return found == blocks_.end() ? std::span<const std::byte>() : found->second;
}

void PartialBlocks::insert(std::uint64_t block, std::span<const std::byte> bytes, std::uint64_t valid) {
  const std::span<const std::byte> contents = bytes.first(std::min(valid, block_size_));
  std::vector<std::byte>& copy = blocks_[block];
  copy.reserve(block_size_);
  copy.assign(contents.begin(), contents.end());
  copy.resize(block_size_);
}

Task<void> PartialBlocks::load_block(FileData& data, const LockedInode& file, std::uint64_t block,
                                     std::uint64_t ahead_bytes) {
  const std::uint64_t begin = block * block_size_;
  if (begin >= file.size_bytes()) co_return insert(block, {}, 0);
  // Where the writer has been before, a readahead would fetch only the blocks that it skips, one at a time.
  const DirtyData* dirty = file.inode().dirty.get();
  if (begin < unreadable_until_ || (dirty != nullptr && dirty->piece(FileBlock(block), 1).bytes != nullptr))
    ahead_bytes = 0;
  const std::uint64_t wanted = std::min(1 + ahead_bytes, file.size_bytes() - begin);
  AlignedBuffer buffer((wanted + block_size_ - 1) / block_size_ * block_size_, false);
  const Result<std::size_t> length = co_await data.read(file, begin, buffer.span());
  if (!length) unreadable_until_ = std::max(unreadable_until_, begin + buffer.size());
  for (std::uint64_t done = 0; done < length.value_or(0); done += block_size_)
    insert(block++, buffer.span().subspan(done), *length - done);
}

Task<void> PartialBlocks::load(FileData& data, const LockedInode& file, std::uint64_t offset, std::size_t length) {
  // A writer of columns or of every few records leaves short gaps.
  if (offset < next_ || offset - next_ > kLongestShortWrite) sequential_bytes_ = 0;
  if (length == 0 || file.is_stuffed() || file.is_journaled_data()) co_return;
  const std::uint64_t ahead =
      length > kLongestShortWrite ? 0 : std::min(kOverwriteAheadGrowth * sequential_bytes_, kMostOverwriteAhead);
  for (const std::uint64_t edge : {offset, offset + length})
    if (edge % block_size_ != 0 && !blocks_.contains(edge / block_size_))
      co_await load_block(data, file, edge / block_size_, ahead);
}

void PartialBlocks::written(std::uint64_t offset, std::span<const std::byte> bytes) {
  const std::uint64_t end = offset + bytes.size();
  // A short run with gaps may be a header and its record, and that writer comes back.
  const bool is_sequential = next_ == offset || (next_ < offset && sequential_bytes_ >= kMostOverwriteAhead);
  auto place = blocks_.lower_bound((is_sequential ? next_ : offset) / block_size_);
  sequential_bytes_ += end - (sequential_bytes_ != 0 ? next_ : offset);
  next_ = end;
  while (place != blocks_.end() && place->first * block_size_ < end) {
    const std::uint64_t begin = place->first * block_size_;
    // A sequential writer does not come back to a block that it has passed.
    if (begin + block_size_ <= end && (is_sequential || offset <= begin)) {
      place = blocks_.erase(place);
      continue;
    }
    const std::uint64_t from = std::max(begin, offset);
    std::ranges::copy(bytes.subspan(from - offset, std::min(end, begin + block_size_) - from),
                      std::span(place->second).subspan(from - begin).begin());
    ++place;
  }
}

PartialBlocks PartialBlockTable::take(const LockedInode& file, std::uint32_t block_size) {
  CHECK_INVARIANT(file.mode() == GlockMode::exclusive);
  const std::uint64_t version = file.inode().glock().data_version();
  if (auto kept = files_.extract(file.address())) {
    bytes_ -= kept.mapped().bytes();
    if (kept.mapped().version_ == version) return std::move(kept.mapped());
  }
  PartialBlocks none;
  none.block_size_ = block_size;
  none.version_ = version;
  return none;
}

void PartialBlockTable::keep(const LockedInode& file, PartialBlocks copies, std::uint64_t cache_bytes) {
  if (file.inode().opens == 0) return;
  // Starting afresh costs each busy file one read, so the order of use is not worth keeping.
  if (bytes_ + copies.bytes() > cache_limit(cache_bytes) / kPartialBlockCacheShare) {
    files_.clear();
    bytes_ = 0;
    return;
  }
  bytes_ += copies.bytes();
  const bool is_new = files_.emplace(file.address(), std::move(copies)).second;
  CHECK_INVARIANT(is_new);
}

void PartialBlockTable::drop(BlockNo inode) {
  if (const auto kept = files_.extract(inode)) bytes_ -= kept.mapped().bytes();
}

}  // namespace corral
