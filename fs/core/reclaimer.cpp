#include "fs/core/reclaimer.h"

#include <algorithm>
#include <utility>

#include "fs/core/filesystem.h"
#include "fs/core/projects.h"
#include "fs/core/space/shared_totals.h"

namespace corral {

namespace {
/// More would only queue for the same resource groups.
constexpr std::uint64_t kReclaimsAtOnce = 16;
/// A message that has not arrived by then has broken its connection, which forces a view change.
constexpr Duration kTellingTakes = std::chrono::seconds(60);
constexpr std::size_t kMostLeftToOthers = 10'000;
/// These three are for speed only.
constexpr Duration kOthersDropWithin = std::chrono::milliseconds(50);
constexpr Duration kRemoverPause = std::chrono::milliseconds(250);
constexpr Duration kLongestPostponement = std::chrono::seconds(1);
}  // namespace

bool is_left_to_others(const Error& error) {
  return error.code() == EINTR;
}

Reclaimer::Reclaimer(Filesystem& filesystem)
    : fs_(filesystem),
      volume_(filesystem.volume()),
      hurried_(volume_.executor),
      slots_(volume_.executor, kReclaimsAtOnce),
      reclaims_(volume_.executor) {
  fs_.inodes().on_unheld = [this](InodeRef inode) { reclaims_.spawn(reclaim_soon(std::move(inode))); };
}

Reclaimer::~Reclaimer() {
  fs_.inodes().on_unheld = nullptr;
}

/// A hold also ends when its coroutine is destroyed, and no work may begin then.
Task<void> Reclaimer::reclaim_soon(InodeRef inode) {
  co_await volume_.executor.yield();
  reclaim_if_unused(inode);
}

void Reclaimer::reclaim_if_unused(const InodeRef& inode) {
  if ((!inode->unlinked && !inode->free_wanted) || inode->is_referenced() || !volume_.writable()) return;
  if (inode->unlinked || !is_another_removing())
    return reclaims_.spawn(reclaim(inode, inode->free_wanted ? Tries::once : Tries::twice));
  inode->free_wanted = false;
  inode->iopen.release();
  look_at(inode->address());
}

Task<void> Reclaimer::finished() {
  postponed_until_ = {};
  hurried_.notify_all();
  co_await reclaims_.join();
}

bool Reclaimer::is_another_removing() const {
  return volume_.executor.now() < postponed_until_;
}

void Reclaimer::look_at(BlockNo address) {
  if (!is_another_removing()) return reclaims_.spawn(reclaim_left_over(address));
  postponed_.push_back(address);
  if (postponed_.size() == 1) reclaims_.spawn(look_at_postponed());
}

Task<void> Reclaimer::look_at_postponed() {
  const Time limit = volume_.executor.now() + kLongestPostponement;
  co_await volume_.executor.yield();  // do not re-enter the finder's operation
  while (is_another_removing() && volume_.executor.now() < limit)
    if (co_await hurried_.wait_until(std::min(postponed_until_, limit))) break;
  const std::vector<BlockNo> addresses = std::exchange(postponed_, {});
  // The remover has yet to try the last ones again.
  if (is_another_removing()) co_await hurried_.wait_until(volume_.executor.now() + kRemoverPause);
  for (const BlockNo address : addresses) {
    const Result<ondisk::BlockState> state = co_await fs_.allocator().state_of(address);
    if (!state || *state == ondisk::BlockState::unlinked) reclaims_.spawn(reclaim_left_over(address));
  }
}

Task<void> Reclaimer::try_again(BlockNo address) {
  co_await volume_.executor.sleep_for(kOthersDropWithin);
  co_await reclaim_left_over(address);
}

Task<void> Reclaimer::reclaim(InodeRef inode, Tries tries) {
  co_await slots_.acquire();
  Result<> freed = co_await free_inode(inode, tries);
  slots_.release();
  if (volume_.damage.on_shrunk) volume_.damage.on_shrunk(inode->address());
  if (freed || is_left_to_others(freed.error())) co_return;
  if (freed.error().code() == ESTALE) {
    // Another node has freed and reused the block, and may rely on this node to free the new inode.
    if (inode->is_referenced()) co_return;
    inode->unlinked = inode->free_wanted = false;
    co_return co_await reclaim_left_over(inode->address());
  }
  volume_.log.error("inode {}: cannot free it: {}", inode->address().value, freed.error().describe());
  if (freed.error().kind() == ErrorKind::device) volume_.withdraw(freed.error());
  if (!is_damage(freed)) co_return;
  // Every other node would meet the same damage, so the inode stays allocated.
  inode->unlinked = inode->free_wanted = false;
  volume_.damage.add({DamageReport::Kind::leak, inode->address(), freed.error()});
}

Task<Result<>> Reclaimer::free_inode(InodeRef inode, Tries tries) {
  CO_TRY(const GlockHolder changing, co_await volume_.join_change());
  CO_TRY(GlockHolder holder, co_await inode->glock().acquire(GlockMode::exclusive));
  if (!inode->unlinked && !inode->free_wanted) co_return Result<>{};  // it was freed meanwhile
  // The inode is referenced again, or its block was reused. Its iopen glock stops other nodes from freeing it, and the
  // last reference tries again.
  if (inode->is_referenced()) co_return Result<>{};
  GlockHolder iopen;
  CO_TRY(const bool may, co_await may_free(*inode, iopen, tries));
  if (!may) {
    inode->unlinked = inode->free_wanted = false;
    co_return Result<>{};
  }
  CO_TRY(LockedInode locked, co_await fs_.inodes().read(inode, std::move(holder)));
  if (locked.dinode().nlink != 0) {  // it was linked again
    inode->unlinked = inode->free_wanted = false;
    co_return Result<>{};
  }
  CO_TRY_VOID(co_await fs_.projects().release_if_top(locked));
  CO_TRY_VOID(co_await free_contents(locked));
  const Ownership owner = ownership_of(locked.dinode());
  CO_TRY(Release release, co_await fs_.allocator().prepare_release(std::vector<BlockNo>{inode->address()}));
  CO_TRY(Transaction transaction, co_await volume_.journal->begin({.blocks = release.log_blocks(), .revokes = 1}));
  CO_TRY_VOID(release.free_dinode(transaction, inode->address(), owner));
  transaction.free_block(inode->address());
  inode->glock().set_unneeded();
  if (iopen.held()) iopen.glock().set_unneeded();
  fs_.inodes().discard(*inode);
  co_return Result<>{};
}

Task<Result<>> Reclaimer::free_contents(const LockedInode& inode) {
  co_await fs_.data().discard(inode.inode());
  // The blocks of a damaged part stay allocated, and the other parts are still freed.
  const auto unless_damaged = [&](const Result<>& freed) -> Result<> {
    if (!is_damage(freed)) return freed;
    volume_.damage.add({DamageReport::Kind::cut, inode.address(), freed.error()});
    return {};
  };
  if (inode.is_directory()) CO_TRY_VOID(unless_damaged(co_await fs_.directories().free_contents(inode)));
  // A directory's hash table is freed like a file's blocks.
  CO_TRY_VOID(co_await fs_.data().free_contents(inode));
  co_return unless_damaged(co_await fs_.attributes().free_all(inode));
}

/// True if no other node has the inode in memory and it was not freed yet. The caller holds its glock exclusively, and
/// `iopen` then keeps other nodes out. Otherwise those nodes were notified, and the last to release the inode retries.
Task<Result<bool>> Reclaimer::may_free(Inode& inode, GlockHolder& iopen, Tries tries) {
  if (!volume_.glocks.clustered()) {
    // In a damaged group the dinode must keep its link count of 0, which freeing it would revoke.
    CO_TRY(const ondisk::BlockState state, co_await fs_.allocator().state_of(inode.address()));
    co_return state == ondisk::BlockState::unlinked&& inode.unlinked;
  }
  inode.iopen.release();
  GlockRef glock = volume_.glocks.get(GlockType::iopen, inode.address().value);
  // Only a live holder may deny this try-lock, because a dead node would never retry the free.
  CO_TRY(std::optional<GlockHolder> holder,
         co_await glock->attempt(GlockMode::exclusive, LockHow::attempt_among_living));
  if (!holder) {
    leave_to_others(inode.address());
    if (tries == Tries::twice) reclaims_.spawn(try_again(inode.address()));
    co_return false;
  }
  iopen = *std::move(holder);
  CO_TRY(const ondisk::BlockState state, co_await fs_.allocator().state_of(inode.address()));
  co_return state == ondisk::BlockState::unlinked;
}

void Reclaimer::leave_to_others(BlockNo address) {
  const Time now = volume_.executor.now();
  while (!left_to_others_.empty() &&
         (left_to_others_.front().when + kTellingTakes < now || left_to_others_.size() >= kMostLeftToOthers))
    left_to_others_.pop_front();
  left_to_others_.push_back({address, now});
  fs_.allocator().totals().expect_free(address);
}

/// False for an inode that is only incidentally cached, because it may be the block's previous inode.
bool Reclaimer::is_looked_after(const InodeRef& known) {
  return known != nullptr && (known->unlinked || known->is_referenced());
}

/// Handles a cached inode that the bitmap shows as unlinked. If this node already knows that, the inode is being freed.
/// A second attempt would still hold it when its block is reused.
void Reclaimer::another_node_left(const InodeRef& known) {
  if (!volume_.glocks.clustered() || known->unlinked) return;
  known->free_wanted = true;
  reclaim_if_unused(known);
}

void Reclaimer::found(std::span<const BlockNo> unlinked) {
  // Other nodes free the inodes that they have open. An incidental find is not worth waiting for a thaw.
  if (closed_ || !volume_.try_join_change()) return;
  for (const BlockNo address : unlinked)
    look_at(address);
}

void Reclaimer::wanted_by_another(BlockNo address) {
  if (!volume_.writable() || closed_) return;
  postponed_until_ = volume_.executor.now() + kRemoverPause;
  const InodeRef inode = fs_.inodes().find(address);
  if (inode == nullptr || inode->opens == 0) fs_.allocator().totals().expect_free(address);
  if (is_looked_after(inode))
    another_node_left(inode);
  else
    look_at(address);
}

/// Returns an unlinked dinode that a dead node or an earlier incarnation had open, or null if it is already being
/// handled.
Task<Result<InodeRef>> Reclaimer::find_left_over(BlockNo address) {
  CO_TRY(const Filesystem::FoundDinode found, co_await fs_.find_dinode(address, ondisk::BlockState::unlinked));
  if (InodeRef known = fs_.inodes().find(address); is_looked_after(known)) {
    another_node_left(known);
    co_return nullptr;
  }
  if (found.dinode().nlink != 0) co_return fail(ESTALE);
  co_return fs_.inodes().get(address, found.dinode().num.formal_ino);
}

Task<void> Reclaimer::reclaim_left_over(BlockNo address) {
  co_await volume_.executor.yield();  // do not re-enter the finder's operation
  if (InodeRef known = fs_.inodes().find(address); is_looked_after(known)) co_return another_node_left(known);
  Result<InodeRef> found = co_await find_left_over(address);
  if (found && *found != nullptr) {
    (*found)->unlinked = true;
    co_return co_await reclaim(*std::move(found), Tries::once);
  }
  if (found || found.error().code() == ESTALE || volume_.withdrawn || is_left_to_others(found.error())) co_return;
  // No other node will retry, because this one was the last to release the inode.
  if (found.error().kind() != ErrorKind::corrupt) not_looked_at_.insert(address);
  volume_.log.warning("inode {}: it may have no links, but cannot be freed: {}", address.value,
                      found.error().describe());
}

Task<Result<>> Reclaimer::reclaim_one_left_over(BlockNo address) {
  co_await reclaim_left_over(address);
  co_return Result<>{};
}

Task<void> Reclaimer::look_again() {
  for (const BlockNo address : std::exchange(not_looked_at_, {}))
    co_await reclaim_left_over(address);
}

Task<bool> Reclaimer::sweep(std::function<bool()> must_stop) {
  const Result<> swept = co_await fs_.allocator().for_each_unlinked(
      std::bind_front(&Reclaimer::reclaim_one_left_over, this), std::move(must_stop));
  if (!swept && swept.error().code() == ECANCELED) co_return false;
  report_sweep(swept);
  co_return true;
}

Task<void> Reclaimer::sweep_held_groups() {
  if (closed_ || !volume_.writable()) co_return;
  report_sweep(
      co_await fs_.allocator().for_each_held_unlinked(std::bind_front(&Reclaimer::reclaim_one_left_over, this)));
}

void Reclaimer::report_sweep(const Result<>& swept) const {
  if (!swept && !volume_.withdrawn && !is_left_to_others(swept.error()))
    volume_.log.warning("cannot scan for unlinked inodes: {}", swept.error().describe());
}

bool Reclaimer::view_changed() {
  if (closed_ || !volume_.writable()) return false;
  for (const LeftToOthers& left : std::exchange(left_to_others_, {}))
    not_looked_at_.insert(left.address);
  return !not_looked_at_.empty();
}

/// No inode is referenced any more. Nodes whose try-lock failed on this node's iopen glocks rely on this node. Once it
/// has released those glocks, it may rely on others.
Task<void> Reclaimer::reclaim_everything() {
  co_await look_again();
  for (const InodeRef& inode : fs_.inodes().unlinked_inodes()) {
    inode->lookups = 0;
    inode->opens = 0;
    reclaim_if_unused(inode);
  }
  co_await finished();
  if (!volume_.glocks.clustered() || volume_.withdrawn) co_return;
  fs_.inodes().unpin_all();
  co_await volume_.glocks.release_all(GlockType::iopen);
  co_await finished();
  co_await look_again();
  closed_ = true;
}

}  // namespace corral
