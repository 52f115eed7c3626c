#include "fs/core/inode.h"

#include <algorithm>

#include <sys/stat.h>

#include "base/memory/memory_lock.h"
#include "base/memory/memory_reserve.h"
#include "base/ondisk/dinode_times.h"
#include "base/ondisk/project.h"
#include "base/ondisk/validate.h"
#include "fs/core/data/shared_tail.h"
#include "fs/core/names/leaves_ahead.h"
#include "fs/core/names/lookup_ahead.h"
#include "fs/core/unsynced_inodes.h"

namespace corral {

namespace {
/// An inode with its glock, and their places in both tables.
constexpr std::size_t kInodeBytes = sizeof(Inode) + sizeof(Glock) + 192;
/// One that rests, and its place in the table.
constexpr std::size_t kRestingBytes = 56;
/// Changes that are not worth a look.
constexpr std::uint64_t kUncountedBytes = 1 << 20;
constexpr std::uint64_t kWorthReturningBytes = 8 << 20;
/// The cache of blocks keeps at least this part of its share.
constexpr std::uint64_t kLeastShare = 8;

std::unexpected<Error> misnamed(BlockNo address, std::uint64_t in_entry, std::uint64_t in_dinode) {
  return fail_corrupt("inode {}: its formal number is {}, but a directory entry that names it says {}", address.value,
                      in_dinode, in_entry);
}
}  // namespace

Inode::Inode(InodeTable& table, BlockNo address, std::uint64_t formal_number, GlockRef glock)
    : table_(table), address_(address), formal_number_(formal_number), glock_(std::move(glock)) {}

Inode::~Inode() {
  table_.name_bytes_ -= found_as_.size();
}

namespace {
std::uint64_t hash_of_name(BlockNo directory, std::string_view name) {
  return std::hash<std::string_view>()(name) + directory.value * 0x9E3779B97F4A7C15U;
}

std::uint64_t filter_bits(std::uint64_t hash) {
  return std::uint64_t{1} << (hash >> 58) | std::uint64_t{1} << (hash >> 52 & 63);
}
}  // namespace

bool Inode::has_left_name(BlockNo directory, std::string_view name) const {
  return former_names_ != 0 && (filter_bits(hash_of_name(directory, name)) & ~former_names_) == 0;
}

void Inode::set_found(BlockNo directory, std::string_view name) {
  const std::uint64_t hash = name.empty() ? name_hash_ : hash_of_name(directory, name);
  if (name_hash_ != 0 && name_hash_ != hash) former_names_ |= filter_bits(name_hash_);
  name_hash_ = hash;
  found_in = directory;
  table_.name_bytes_ += name.size() - found_as_.size();
  found_as_ = name;
}

bool Inode::is_only_cached() const {
  return lookups != 0 && opens == 0 && !unlinked && !free_wanted && dirty == nullptr;
}

void intrusive_ptr_add_ref(Inode* inode) {
  if (inode->references_++ == 0) inode->table_.take_out_of_unused(*inode);
}

void intrusive_ptr_release(Inode* inode) {
  if (--inode->references_ == 0) inode->table_.note_unused(*inode);
}

InodeHold::~InodeHold() {
  if (inode_ == nullptr || --inode_->holds_ != 0 || inode_->is_referenced()) return;
  const auto& on_unheld = inode_->table_.on_unheld;
  if ((inode_->unlinked || inode_->free_wanted) && on_unheld) on_unheld(inode_);
}

ondisk::Dinode& LockedInode::modify(Transaction& transaction) const {
  CHECK_INVARIANT(holder_.mode() == GlockMode::exclusive);
  auto& changed = transaction.modify_as<ondisk::Dinode>(*block_);
  note_work();
  UnsyncedInodes* unsynced = inode_->table_.volume_.unsynced;
  // No later open can reach a deleted inode or a system file.
  if (unsynced != nullptr && !synchronous_ && changed.nlink != 0 && (changed.flags & ondisk::kDinodeSystem) == 0)
    unsynced->changed(*inode_);
  return changed;
}

void LockedInode::note_work() const {
  if (GlockObserver* observer = inode_->table_.volume_.glocks.observer)
    observer->changed(address().value, GlockObserver::Change::contents);
  for (InodeRef at = inode_; at != nullptr && !at->glock().is_worked_on(); at = inode_->table_.find(at->found_in))
    at->glock().set_worked_on();
}

void LockedInode::note_named(BlockNo directory, std::string_view name) const {
  UnsyncedInodes* unsynced = inode_->table_.volume_.unsynced;
  if (unsynced == nullptr) return;
  unsynced->changed(*inode_);
  unsynced->watcher().named(address(), directory, name);
}

void LockedInode::note_deleted() const {
  UnsyncedInodes* unsynced = inode_->table_.volume_.unsynced;
  if (unsynced != nullptr && inode_->opens == 0) unsynced->watcher().deleted(address());
}

bool LockedInode::is_directory() const {
  return S_ISDIR(mode_bits());
}
bool LockedInode::is_regular() const {
  return S_ISREG(mode_bits());
}
bool LockedInode::is_symlink() const {
  return S_ISLNK(mode_bits());
}

InodeTable::~InodeTable() {
  // The kernel's references end with the mount.
  for (auto& [address, inode] : inodes_)
    CHECK_INVARIANT(inode->references_ == 0);
}

void InodeTable::note_unused(Inode& inode) {
  // An inode the kernel knows stays, so that its state in memory (unlinked, window, dirty data) is not lost.
  if (inode.lookups == 0 && inode.opens == 0 && !inode.unlinked && !inode.free_wanted && inode.dirty == nullptr) {
    inodes_.erase(inode.address_);
    share_memory();
    return;
  }
  if (!inode.is_only_cached() || evicting_) return;
  unused_.push_back(inode);
  ++unused_count_;
  for (std::size_t evicted = 0; inodes_.size() > most_awake() && !unused_.empty() && may_evict_more(evicted);
       ++evicted) {
    Inode& oldest = unused_.front();
    // An eviction shrinks the table only when the FORGET arrives, so the length of the list decides.
    if (oldest.iopen.held() && unused_count_ <= most_awake()) return;
    take_out_of_unused(oldest);
    if (oldest.iopen.held())
      request_eviction(oldest);
    else
      rest(oldest);
  }
}

void InodeTable::take_out_of_unused(Inode& inode) {
  if (!inode.is_linked()) return;
  inode.unlink();
  --unused_count_;
}

/// The kernel may decline, as for a working directory. It is asked again after the inode's next use.
void InodeTable::request_eviction(Inode& inode) {
  if (!volume_.glocks.on_free_wanted) return;
  evicting_ = true;
  volume_.glocks.on_free_wanted(inode.address_);
  evicting_ = false;
}

void InodeTable::rest(Inode& inode) {
  resting_.emplace(inode.address_, KnownInode{inode.formal_number_, inode.lookups});
  inodes_.erase(inode.address_);
  share_memory();
}

std::size_t InodeTable::most_awake() const {
  return cache_limit(volume_.options.metadata_bytes()) / 2 / kInodeBytes;
}

std::uint64_t InodeTable::memory_bytes() const {
  const std::uint64_t awake = inodes_.size() * (kInodeBytes - sizeof(Glock));
  return awake + name_bytes_ + resting_.size() * kRestingBytes + volume_.glocks.memory_bytes();
}

void InodeTable::share_memory() {
  const std::uint64_t taken = memory_bytes();
  if (std::max(taken, counted_bytes_) - std::min(taken, counted_bytes_) < kUncountedBytes) return;
  counted_bytes_ = taken;
  peak_bytes_ = std::max(peak_bytes_, taken);
  if (taken < peak_bytes_ / 2 && peak_bytes_ - taken >= kWorthReturningBytes) {
    // free() returns only the top of the heap to the kernel.
    return_free_memory();
    peak_bytes_ = taken;
  }
  const std::uint64_t share = volume_.options.metadata_bytes();
  volume_.cache.set_limit_bytes(share - std::min<std::uint64_t>(taken, share - share / kLeastShare));
}

Inode& InodeTable::add(BlockNo address, std::uint64_t formal_number) {
  GlockRef glock = volume_.glocks.get(GlockType::inode, address.value);
  std::unique_ptr<Inode> inode(new Inode(*this, address, formal_number, std::move(glock)));
  Inode& added = *inodes_.emplace(address, std::move(inode)).first->second;
  share_memory();
  return added;
}

Result<InodeRef> InodeTable::get(BlockNo address, std::uint64_t formal_number) {
  InodeRef inode = find(address);
  if (inode == nullptr) return InodeRef(&add(address, formal_number));
  if (inode->formal_number_ != formal_number) {
    // Only an inode that is referred to is sure to be still the one it was: other nodes do not free those.
    const bool referred_to = inode->is_referenced();
    const bool may_be_stale = volume_.glocks.clustered() && (!referred_to || !is_certain(*inode));
    if (!may_be_stale) return misnamed(address, formal_number, inode->formal_number_);
    if (inode->lookups != 0 && on_replaced) on_replaced(address, std::exchange(inode->lookups, 0));
    inode->formal_number_ = formal_number;
    inode->unlinked = inode->free_wanted = false;
    inode->window.reset();
    inode->set_found({}, {});
  }
  return inode;
}

InodeRef InodeTable::find(BlockNo address) {
  if (auto found = inodes_.find(address); found != inodes_.end()) return InodeRef(found->second.get());
  auto rested = resting_.extract(address);
  if (rested.empty()) return nullptr;
  Inode& inode = add(address, rested.mapped().formal_number);
  inode.lookups = rested.mapped().lookups;
  return InodeRef(&inode);
}

Result<InodeHold> InodeTable::hold(BlockNo address) {
  InodeRef inode = find(address);
  if (inode == nullptr || !inode->is_referenced()) return fail(ESTALE);
  return InodeHold(std::move(inode));
}

const Inode* InodeTable::peek(BlockNo address) const {
  const auto found = inodes_.find(address);
  return found != inodes_.end() ? found->second.get() : nullptr;
}

void InodeTable::for_each(const std::function<void(const Inode&)>& visit) const {
  for (const auto& [address, inode] : inodes_)
    visit(*inode);
}

void InodeTable::discard(Inode& inode) {
  inode.unlinked = inode.free_wanted = false;
  inode.iopen.release();
  inode.lookups = 0;
  inode.opens = inode.writers = 0;
}

void InodeTable::discard_all() {
  for (auto& [address, inode] : inodes_)
    CHECK_INVARIANT(inode->references_ == 0);
  inodes_.clear();
  unused_count_ = 0;
  resting_.clear();
}

Task<Result<LockedInode>> InodeTable::lock(InodeRef inode, GlockMode mode) {
  CO_TRY(GlockHolder holder, co_await inode->glock().acquire(mode));
  co_return co_await read(std::move(inode), std::move(holder));
}

Task<Result<LockedInode>> InodeTable::read(InodeRef inode, GlockHolder holder) {
  std::optional<Scope> beside;
  if (SharedTail* tail = inode->tail.get(); tail != nullptr && tail->wants_fetch(volume_, *inode, holder.mode()))
    beside.emplace(volume_.executor).spawn(tail->fetch(volume_, *inode, holder.mode()));
  Result<BlockRef> found = co_await volume_.cache.read(inode->glock().blocks(), inode->address(), ondisk::check_dinode);
  if (beside) co_await beside->join();
  CO_TRY(BlockRef block, std::move(found));
  const auto& dinode = block->as<ondisk::Dinode>();
  // A mapped file is immutable, and its blocks change without the glock (file_maps.h).
  if (beside && (dinode.flags & ondisk::kDinodeImmutable) != 0) inode->tail->drop_copy();
  if (dinode.num.formal_ino != inode->formal_number()) {
    // Nothing but the entry that named it has told us the number.
    if (!inode->is_referenced() && !volume_.glocks.clustered())
      co_return misnamed(inode->address(), inode->formal_number(), dinode.num.formal_ino);
    co_return fail(ESTALE);
  }
  inode->seen_stamped = stamp_of(dinode) != 0;
  inode->is_directory_ = S_ISDIR(dinode.mode.value());
  if (dinode.nlink == 0 && inode->is_referenced()) inode->unlinked = true;
  if (ondisk::project_of(dinode) != 0 && (dinode.flags & ondisk::kDinodeSystem) == 0 && on_project_seen)
    CO_TRY_VOID(co_await on_project_seen());
  co_return LockedInode(std::move(inode), std::move(holder), std::move(block));
}

/// Hardly ever is another node in the way, and an attempt that this node can decide ends without suspending.
Task<Result<GlockHolder>> InodeTable::hold_iopen(BlockNo address) {
  GlockRef glock = volume_.glocks.get(GlockType::iopen, address.value);
  CO_TRY(std::optional<GlockHolder> at_once, co_await glock->attempt(GlockMode::shared));
  if (at_once) co_return *std::move(at_once);
  co_return co_await glock->acquire(GlockMode::shared);
}

Task<Result<>> InodeTable::pin(InodeRef inode) {
  if (!volume_.glocks.clustered() || inode->iopen.held()) co_return Result<>{};
  CO_TRY(GlockHolder holder, co_await hold_iopen(inode->address()));
  if (!inode->iopen.held()) inode->iopen = std::move(holder);
  co_return Result<>{};
}

Task<Result<std::optional<InodeTable::NewPlace>>> InodeTable::claim(BlockNo address, GlockHolder held) {
  NewPlace place;
  GlockRef glock = volume_.glocks.get(GlockType::inode, address.value);
  if (held.held() && &held.glock() == glock.get()) {
    place.glock = std::move(held);
  } else {
    CO_TRY(std::optional<GlockHolder> holder, co_await glock->attempt(GlockMode::exclusive));
    if (!holder) co_return std::nullopt;
    place.glock = *std::move(holder);
  }
  if (volume_.glocks.clustered()) {
    // The block is free, so a node that still has this glock gives it up without waiting for anything.
    CO_TRY(place.iopen, co_await hold_iopen(address));
  }
  co_return place;
}

Result<LockedInode> InodeTable::make(NewPlace place, std::uint64_t formal_number) {
  const BlockNo address(place.glock.glock().name().number);
  if (InodeRef inode = find(address)) {
    const bool referred_to = inode->is_referenced();
    if (!volume_.glocks.clustered() || (referred_to && is_certain(*inode)))
      return fail_corrupt("block {} was allocated as a new inode, but inode {} is in use", address.value,
                          address.value);
  }
  TRY(InodeRef inode, get(address, formal_number));
  inode->iopen = std::move(place.iopen);
  BlockRef block = volume_.cache.create(inode->glock().blocks(), address);
  return LockedInode(std::move(inode), std::move(place.glock), std::move(block));
}

KnownInodes InodeTable::known(BlockNo root) const {
  KnownInodes known;
  for (const auto& [address, inode] : inodes_)
    if (inode->lookups != 0 && address != root)
      known.emplace(address, KnownInode{inode->formal_number_, inode->lookups});
  known.insert(resting_.begin(), resting_.end());
  return known;
}

void InodeTable::remember(const KnownInodes& known) {
  for (const auto& [address, one] : known) {
    // One that is in memory already is on its way to be freed: it has no name that the kernel could have come by.
    const InodeRef inode = find(address);
    if (inode == nullptr)
      resting_.emplace(address, one);
    else if (inode->formal_number_ != one.formal_number && on_replaced)
      on_replaced(address, one.lookups);
    else
      inode->lookups += one.lookups;
  }
  share_memory();
}

template <class Predicate>
std::vector<InodeRef> InodeTable::select(Predicate wanted) {
  std::vector<InodeRef> selected;
  for (auto& [address, inode] : inodes_) {
    if (wanted(*inode)) selected.emplace_back(inode.get());
  }
  std::ranges::sort(selected, {}, [](const InodeRef& inode) { return inode->address(); });
  return selected;
}

std::vector<InodeRef> InodeTable::dirty_inodes() {
  return select([](const Inode& inode) { return inode.dirty != nullptr; });
}

std::vector<InodeRef> InodeTable::unlinked_inodes() {
  return select([](const Inode& inode) { return inode.unlinked || inode.free_wanted; });
}

bool InodeTable::is_in_use(BlockNo address) const {
  const auto found = inodes_.find(address);
  return found != inodes_.end() && (found->second->references_ != 0 || !found->second->is_only_cached());
}

bool InodeTable::is_pinned(BlockNo address) const {
  const auto found = inodes_.find(address);
  return found != inodes_.end() && found->second->iopen.held();
}

void InodeTable::unpin_directory(BlockNo address) {
  const auto found = inodes_.find(address);
  if (found != inodes_.end() && found->second->is_directory_ && !is_in_use(address)) found->second->iopen.release();
}

void InodeTable::unpin_all() {
  for (const InodeRef& inode : select([](const Inode& one) { return one.iopen.held(); }))
    inode->iopen.release();
}

}  // namespace corral
