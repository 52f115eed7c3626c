#include "fs/fuse/cache/own_descriptors.h"

#include "fs/fuse/cache/cached_file.h"

namespace corral {

OwnDescriptors::Hold OwnDescriptors::hold(Use use) {
  ++holds_[use];
  return Hold(this, {use});
}

void OwnDescriptors::end_hold(Use use) {
  --holds_[use];
  if (!is_held() && (std::exchange(closes_after_holds_, false) || !may_stay_open())) open_.reset();
  if (use == kCachedOpen && file_.is_parallel()) close_for_parallel_writes();
}

bool OwnDescriptors::may_stay_open() const {
  return file_.context().sees_every_close && file_.handles().all != 0;
}

void OwnDescriptors::close() {
  closes_after_holds_ = is_held();
  if (holds_[kOpenedAhead] == 0) open_.reset();
}

Task<void> OwnDescriptors::end_before_reply(Hold hold) {
  const bool were_open = are_open();
  hold.reset();
  if (!may_stay_open()) close();
  if (were_open && !are_open()) co_await file_.context().control.await_closes();
}

Task<void> OwnDescriptors::flush(std::uint64_t handle) {
  flushed_.insert(handle);
  if (flushed_.size() < file_.handles().all) co_return;
  const bool were_open = are_open();
  close();
  if (were_open) co_await file_.context().control.await_closes();
}

OwnDescriptors::Target OwnDescriptors::target() {
  Target result{file_.context().target(file_.inode()), hold()};
  result.descriptors = &open_;
  return result;
}

OwnDescriptors::Target OwnDescriptors::target_to_open(bool excludes_writes) {
  Target result = target();
  result.direct = file_.is_parallel() && !excludes_writes;
  if (!result.direct) result.hold = hold(kCachedOpen);
  return result;
}

/// The open needs a GETATTR. Without a valid lease that would delay the invalidation of stale pages.
Task<OwnDescriptors::Hold> OwnDescriptors::open_ahead() {
  const CacheContext& context = file_.context();
  const bool has_pages = file_.handles().all != 0 && (file_.known().cached_end != 0 || file_.known().former_end != 0);
  if (!has_pages || context.cut_off || !context.control.reaches_mount() || context.filesystem == nullptr ||
      !context.filesystem->glocks().lock_space().certain())
    co_return hold();
  Hold opened = hold(kOpenedAhead);
  co_await context.control.open_ahead(target_to_open());
  co_return opened;
}

}  // namespace corral
