#include "journal/block_cache.h"

#include <algorithm>
#include <array>
#include <cstring>

#include "base/disk/bad_sectors.h"
#include "base/memory/memory_reserve.h"

namespace corral {

namespace {
/// 128 KiB remember the evictions of about 1 GiB.
constexpr std::size_t kEvictionTraces = 16384;
constexpr std::size_t kEvictionsPerTrace = 16;
/// Longest run of blocks that one read-ahead request asks the device for.
constexpr std::uint32_t kReadAheadRunBytes = 1u << 20;
/// What a packed block takes beside its contents: the object, its place in the table, and the allocator's share.
constexpr std::size_t kPackedOverheadBytes = sizeof(Block) + 80;
/// Packed blocks get no more than this part of the cache: the others are in use.
constexpr std::uint64_t kPackedPart = 2;

/// Up to the last byte that is not zero.
std::size_t used_bytes(std::span<const std::byte> block) {
  std::size_t end = block.size();
  constexpr std::array<std::byte, 64> kZeros{};
  while (end >= kZeros.size() && std::memcmp(&block[end - kZeros.size()], kZeros.data(), kZeros.size()) == 0)
    end -= kZeros.size();
  return end;
}

bool fails_seal(const Block& block, BlockCheck check) {
  return check != accept_data && is_failed(ondisk::seal_of(block.bytes(), block.number()));
}

Task<void> complete_fill(Task<Result<>> fill, std::shared_ptr<Completion<Result<>>> filled) {
  filled->set(co_await fill);
}
}  // namespace

void intrusive_ptr_add_ref(Block* block) {
  if (block->references_++ == 0 && block->owner_ != nullptr) block->cache_.take_up(*block);
}

void intrusive_ptr_release(Block* block) {
  if (--block->references_ == 0) block->cache_.settle(*block);
}

BlockCache::BlockCache(Executor& executor, Device& device, const ondisk::Geometry& geometry, std::uint64_t limit_bytes)
    : device_(device), geometry_(geometry), limit_bytes_(limit_bytes), read_done_(executor), background_(executor) {}

BlockCache::~BlockCache() {
  discard_all();
}

Block& BlockCache::insert_for_read(BlockOwner& owner, BlockNo number) {
  if (BlockNo* trace = trace_of(number); trace != nullptr && *trace == number) {
    *trace = {};
    rereads_ += kEvictionsPerTrace;
  }
  return insert(owner, number);
}

BlockNo* BlockCache::trace_of(BlockNo number) {
  // Fibonacci hashing spreads the numbers of neighbouring blocks evenly.
  const std::uint64_t place = (number.value * 0x9E37'79B9'7F4A'7C15 >> 32) % (kEvictionTraces * kEvictionsPerTrace);
  return place < evicted_.size() ? &evicted_[place] : nullptr;
}

Block& BlockCache::insert(BlockOwner& owner, BlockNo number) {
  auto* block = new Block(*this, number);
  block->bytes_ = new BlockBytes(geometry_.block_size());
  block->owner_ = &owner;
  owner.blocks_.push_back(*block);
  blocks_.emplace(number, block);
  return *block;
}

void BlockCache::forget(Block& block) {
  BlockOwner* owner = std::exchange(block.owner_, nullptr);
  CHECK_INVARIANT(owner != nullptr);
  owner->blocks_.erase(owner->blocks_.iterator_to(block));
  leave_unused(block);
  blocks_.erase(block.number_);
  bool destroy = block.references_ == 0;
  if (destroy) delete &block;
  if (owner->blocks_.empty()) owner->emptied();
}

void BlockCache::settle(Block& block) {
  if (block.references_ != 0) return;
  if (block.owner_ == nullptr) {
    delete &block;
    return;
  }
  if (!block.clean()) return;
  if (!block.valid_) {
    forget(block);
    return;
  }
  unused_.push_back(block);
  shrink();
}

void BlockCache::shrink() {
  const std::uint64_t limit = cache_limit(limit_bytes_);
  for (std::size_t evicted = 0; cached_bytes() > limit && may_evict_more(evicted); ++evicted) {
    const bool unpacked_first = !unused_.empty() && packed_bytes_ <= limit / kPackedPart;
    if (unpacked_first && pack(unused_.front())) continue;
    Unused& from = unpacked_first || packed_.empty() ? unused_ : packed_;
    if (from.empty()) return;
    evicted_.resize(kEvictionTraces);
    if (BlockNo* trace = trace_of(from.front().number_)) *trace = from.front().number_;
    forget(from.front());
  }
}

void BlockCache::leave_unused(Block& block) {
  using Hook = boost::intrusive::list_base_hook<boost::intrusive::tag<UnusedTag>, BlockHook>;
  if (!static_cast<Hook&>(block).is_linked()) return;
  if (block.packed_ == nullptr) {
    unused_.erase(unused_.iterator_to(block));
  } else {
    packed_.erase(packed_.iterator_to(block));
    packed_bytes_ -= block.packed_bytes_ + kPackedOverheadBytes;
  }
}

void BlockCache::take_up(Block& block) {
  leave_unused(block);
  if (block.packed_ != nullptr) unpack(block);
}

bool BlockCache::pack(Block& block) {
  const std::size_t used = used_bytes(block.bytes());
  if (used + kPackedOverheadBytes > geometry_.block_size() / 2) return false;
  leave_unused(block);
  block.packed_ = std::make_unique_for_overwrite<std::byte[]>(used + 1);  // never null
  std::ranges::copy(block.bytes().first(used), block.packed_.get());
  block.packed_bytes_ = static_cast<std::uint16_t>(used);
  block.bytes_ = nullptr;
  packed_.push_back(block);
  packed_bytes_ += used + kPackedOverheadBytes;
  return true;
}

void BlockCache::unpack(Block& block) {
  block.bytes_ = new BlockBytes(geometry_.block_size());
  const std::span<std::byte> bytes = block.bytes_->buffer.span();
  std::copy_n(block.packed_.get(), block.packed_bytes_, bytes.begin());
  std::ranges::fill(bytes.subspan(block.packed_bytes_), std::byte{0});
  block.packed_ = nullptr;
}

void BlockCache::set_limit_bytes(std::uint64_t limit_bytes) {
  limit_bytes_ = limit_bytes;
  shrink();
}

BlockRef BlockCache::find(const BlockOwner& owner, BlockNo number) {
  auto found = blocks_.find(number);
  if (found == blocks_.end() || !found->second->valid_ || found->second->owner_ != &owner) return nullptr;
  return BlockRef(found->second);
}

bool BlockCache::in_use(BlockNo number) const {
  auto found = blocks_.find(number);
  if (found == blocks_.end()) return false;
  const Block& block = *found->second;
  return block.valid_ && (block.references_ > 0 || !block.clean());
}

Result<> BlockCache::check(Block& block, const BlockOwner& owner, BlockCheck check) const {
  if (block.owner_ != &owner) {
    return fail_corrupt("block {} is used twice: by {} and by {}", block.number_.value,
                        block.owner_ ? block.owner_->describe() : "an inode that was freed", owner.describe());
  }
  // A block that was checked as one thing may be asked for as another on a damaged volume.
  if (block.checked_by_ != check) {
    TRY_VOID(check(block.bytes(), block.number_, geometry_));
    block.checked_by_ = check;
  }
  return {};
}

Task<Result<BlockRef>> BlockCache::read(BlockOwner& owner, BlockNo number, BlockCheck check_block) {
  for (;;) {
    auto found = blocks_.find(number);
    if (found == blocks_.end()) {
      BlockRef block(&insert_for_read(owner, number));
      // The cache owns the read. The caller may be cancelled or destroyed, and the device still fills the buffer.
      const auto filled = std::make_shared<Completion<Result<>>>(background_.executor());
      background_.spawn(complete_fill(fill(block, check_block), filled));
      co_await filled->wait_until_set_or_called_off();
      if (!filled->is_set()) co_return fail(EINTR);
      CO_TRY_VOID(co_await filled->wait());
      CO_TRY_VOID(check(*block, owner, check_block));
      co_return block;
    }
    BlockRef block(found->second);
    if (block->reading_) {
      if (CancellationToken::is_cancelled()) co_return fail(EINTR);
      co_await read_done_.wait_interruptibly();
      continue;
    }
    if (shared_ && block->owner_ != &owner && block->references_ == 1 && block->clean()) {
      forget(*block);
      continue;
    }
    CO_TRY_VOID(check(*block, owner, check_block));
    co_return block;
  }
}

/// A fault in the structure goes first, because its message says more.
Task<Result<>> BlockCache::check_failing(Block& block, BlockCheck check_block) {
  CO_TRY(const bool is_damaged,
         co_await has_damaged_seal(device_, block.number_, block.bytes_->buffer.span(), is_current_epoch));
  CO_TRY_VOID(check_block(block.bytes(), block.number_, geometry_));
  if (is_damaged) co_return std::unexpected(ondisk::seal_error(block.bytes(), block.number_));
  co_return Result<>{};
}

Task<Result<>> BlockCache::fill(BlockRef block, BlockCheck check_block) {
  const BlockOwner& owner = *block->owner_;
  if (block->number_.value >= device_.geometry().size_bytes >> geometry_.block_shift()) {
    forget(*block);
    co_return fail_corrupt("block {}, which {} needs, is beyond the end of {}", block->number_.value, owner.describe(),
                           device_.name());
  }
  block->reading_ = true;
  Result<> result = co_await read_volume_block(device_, block->number_.value, block->bytes_->buffer.span());
  if (result && fails_seal(*block, check_block))
    result = co_await check_failing(*block, check_block);
  else if (result)
    result = check_block(block->bytes(), block->number_, geometry_);
  block->reading_ = false;
  if (block->owner_ == nullptr) {
    // Taken for something else while it was read; the owner may be gone.
    if (result) result = fail_corrupt("block {} is used twice: it was free for the allocator", block->number_.value);
  } else if (result) {
    block->valid_ = true;
    block->checked_by_ = check_block;
  } else {
    forget(*block);
  }
  read_done_.notify_all();
  co_return result;
}

void BlockCache::read_ahead(BlockOwner& owner, std::span<const BlockNo> numbers, BlockCheck check_block) {
  std::vector<Wanted> wanted;
  wanted.reserve(numbers.size());
  for (BlockNo number : numbers)
    wanted.push_back({&owner, number});
  read_ahead(std::move(wanted), check_block);
}

void BlockCache::read_ahead(std::vector<Wanted> wanted, BlockCheck check_block) {
  std::erase_if(wanted, [this](const Wanted& w) { return blocks_.contains(w.number); });
  std::ranges::sort(wanted, {}, &Wanted::number);
  auto duplicates = std::ranges::unique(wanted, {}, &Wanted::number);
  wanted.erase(duplicates.begin(), duplicates.end());
  const std::size_t run_limit = std::max<std::size_t>(1, kReadAheadRunBytes / geometry_.block_size());
  for (std::size_t i = 0; i < wanted.size();) {
    std::vector<BlockRef> run;
    while (i < wanted.size() && run.size() < run_limit &&
           (run.empty() || wanted[i].number == run.back()->number_ + 1)) {
      run.emplace_back(&insert_for_read(*wanted[i].owner, wanted[i].number));
      run.back()->reading_ = true;
      ++i;
    }
    background_.spawn(fill_run(std::move(run), check_block));
  }
}

Task<void> BlockCache::fill_run(std::vector<BlockRef> blocks, BlockCheck check_block) {
  std::vector<ReadSpan> spans;
  spans.reserve(blocks.size());
  for (const BlockRef& block : blocks)
    spans.push_back(block->bytes_->buffer.span());
  Result<> result = co_await device_.background().read(geometry_.offset_bytes(blocks.front()->number_), spans);
  for (const BlockRef& block : blocks) {
    // An error is not reported here: a later read() of the block meets it again and reports it.
    bool is_valid = result && check_block(block->bytes(), block->number_, geometry_);
    if (is_valid && fails_seal(*block, check_block))
      is_valid = (co_await check_failing(*block, check_block)).has_value();
    block->reading_ = false;
    if (is_valid) {
      block->valid_ = true;
      block->checked_by_ = check_block;
    } else if (block->owner_ != nullptr) {
      forget(*block);
    }
  }
  read_done_.notify_all();
}

BlockRef BlockCache::create(BlockOwner& owner, BlockNo number) {
  if (auto found = blocks_.find(number); found != blocks_.end()) {
    // Read ahead while the block was free, or a leftover of its last use: it has nothing to say any more.
    CHECK_INVARIANT(!found->second->pinned_);
    forget(*found->second);
  }
  BlockRef block(&insert(owner, number));
  std::ranges::fill(block->bytes_->buffer.span(), std::byte{0});
  block->valid_ = true;
  return block;
}

void BlockCache::drop(BlockOwner& owner) {
  while (!owner.blocks_.empty()) {
    Block& block = owner.blocks_.front();
    CHECK_INVARIANT(block.clean());
    bool last = ++owner.blocks_.begin() == owner.blocks_.end();
    forget(block);
    if (last) return;  // the owner may be gone
  }
}

Task<void> BlockCache::release(BlockOwner& owner) {
  while (std::ranges::any_of(owner.blocks_, [](const Block& block) { return block.reading_; }))
    co_await read_done_.wait();
  drop(owner);
}

bool BlockCache::forget_clean(BlockNo number) {
  auto found = blocks_.find(number);
  if (found == blocks_.end()) return true;
  Block& block = *found->second;
  if (block.references_ != 0 || block.reading_ || !block.clean()) return false;
  forget(block);
  return true;
}

void BlockCache::drop_clean() {
  for (Unused* unused : {&unused_, &packed_}) {
    while (!unused->empty())
      forget(unused->front());
  }
}

void BlockCache::discard_all() {
  while (!blocks_.empty()) {
    Block& block = *blocks_.begin()->second;
    block.pinned_ = false;
    forget(block);
  }
}

Task<void> BlockCache::quiesce() {
  co_await background_.join();
}

}  // namespace corral
