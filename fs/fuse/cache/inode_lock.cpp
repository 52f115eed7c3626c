#include "fs/fuse/cache/inode_lock.h"

#include <algorithm>

#include "fs/fuse/cache/cached_file.h"

namespace corral {

std::shared_ptr<InodeLock::Holder> InodeLock::enter(Holder holder) {
  file_.known().size.lock_was_taken(holder.kind == Kind::write);
  file_.known().created_in = {};
  // A copy under write-back outlives its page (PageCache::wait_for_copies()), and a demotion must still wait for it.
  const CacheContext& context = file_.context();
  const bool may_have_copies = !context.recent_kernel && file_.handles().dirtying != 0 && context.transfers != 0;
  // This spares a second truncate from keeping other nodes waiting for the data glock.
  if (std::exchange(file_.known().drops_all_pages, false) && holder.kind != Kind::write && !may_have_copies)
    file_.known().cached_end = 0;
  if (holder.offset != continuation_) continuation_.reset();
  ++holders_seen_;
  last_thread_ = CancellationToken::current_thread();
  if (!holder.shares) sharers_.clear();
  if (holder.shares && holder_ && holder_->shares) sharers_.push_back(holder_);
  holder_ = std::make_shared<Holder>(holder);
  changed_.notify_all();
  return holder_;
}

Task<void> InodeLock::wait_until_unpinned(const Holder& holder) {
  while (holder.pins != 0)
    co_await changed_.wait();
}

void InodeLock::leave(const Holder& holder) {
  std::erase_if(sharers_, [&holder](const auto& other) { return other.get() == &holder; });
  if (holder_.get() != &holder) return;
  holder_ = sharers_.empty() ? nullptr : sharers_.back();
  if (holder_) sharers_.pop_back();
}

void InodeLock::let_yield(Holder& holder) {
  holder.yields = true;
  changed_.notify_all();
}

void InodeLock::set_continuation(std::optional<std::uint64_t> offset) {
  continuation_ = offset;
  if (!offset) changed_.notify_all();
}

bool InodeLock::holds_write_back(const Holder& holder) const {
  return holder.kind == Kind::truncate && file_.handles().dirtying != 0 && file_.known().cached_end != 0;
}

bool InodeLock::suits(const Holder& holder, Wanted wanted) const {
  const bool blocks_eviction = holds_write_back(holder) || (holder.shrinks && file_.known().cached_end != 0);
  switch (wanted) {
    case Wanted::for_lowering:
      return holder.kind == Kind::passive || holder.kind == Kind::truncate;
    case Wanted::for_shrink:
      return holder.kind == Kind::passive || holder.yields;
    case Wanted::for_eviction:
      return !blocks_eviction;
    case Wanted::between_writes:
      return !blocks_eviction && !continuation_;
    case Wanted::without_data_glock:
      return holder.kind != Kind::truncate && holder.kind != Kind::change;
    case Wanted::any_holder:
      break;
  }
  return true;
}

Task<InodeLock::Pin> InodeLock::pin(Wanted wanted) {
  const CacheContext& context = file_.context();
  OwnDescriptors::Hold opened = co_await file_.descriptors().open_ahead();
  const std::uint32_t impossible_before = impossible_;
  const auto is_held = [this, wanted] { return holder_ && suits(*holder_, wanted); };
  ++waiting_;
  while (!is_held() && impossible_ == impossible_before && !context.cut_off && context.control.reaches_mount()) {
    if (!std::exchange(barrier_in_flight_, true)) file_.spawn(cause_barrier());
    co_await changed_.wait();
  }
  if (--waiting_ == 0) changed_.notify_all();
  co_return is_held() ? Pin(*this, holder_, std::move(opened)) : Pin();
}

Task<void> InodeLock::cause_barrier() {
  co_await file_.context().executor.yield();  // pin() has yet to wait
  const Result<> passed = co_await file_.context().control.lock_inode(file_.descriptors().target());
  if (!passed && !co_await file_.should_retry(passed.error())) {
    ++impossible_;
    continuation_.reset();
  }
  barrier_in_flight_ = false;
  changed_.notify_all();
}

Task<void> InodeLock::hold_barrier(std::uint64_t unique) {
  const std::shared_ptr<Holder> barrier = enter({.unique = unique, .kind = Kind::passive, .locked_page = {}});
  while (holder_ == barrier && (waiting_ != 0 || barrier->pins != 0))
    co_await changed_.wait();
  leave(*barrier);
}

}  // namespace corral
