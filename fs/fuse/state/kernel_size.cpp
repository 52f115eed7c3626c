#include "fs/fuse/state/kernel_size.h"

#include <algorithm>

#include "base/check.h"

namespace corral {

void KernelSize::check() const {
  CHECK_INVARIANT(low_ <= expected_ && expected_ <= high_);
  CHECK_INVARIANT(!is_lost() || !reply_lowers());
}

void KernelSize::lock_was_taken(bool by_write) {
  if (reply_lowers()) high_ = expected_;
  if (!is_lost() && (reply_sets_size() || !by_write)) {
    low_ = expected_;
    trust_ = Trust::guarded;
  }
  reply_ = Reply::none;
  check();
}

void KernelSize::may_reach(std::uint64_t size) {
  high_ = std::max(high_, size);
}

void KernelSize::will_raise(std::uint64_t end, bool guarded, bool drops_pages) {
  may_reach(end);
  if (end > expected_) {
    expected_ = end;
    if (!guarded && !is_lost()) trust_ = Trust::exposed;
  }
  if (drops_pages && !reply_drops_pages()) reply_ = reply_sets_size() ? Reply::resizes : Reply::drops_pages;
  check();
}

void KernelSize::will_overwrite(std::uint64_t size, bool guarded) {
  CHECK_INVARIANT(call_ == Call::none);
  const bool changes = low_ != size || high_ != size;
  if (high_ > size)
    reply_ = Reply::lowers;
  else
    reply_ = changes ? Reply::resizes : Reply::repeats;
  trust_ = changes && !guarded ? Trust::exposed : Trust::guarded;
  low_ = std::min(low_, size);
  may_reach(size);
  expected_ = size;
  check();
}

void KernelSize::saw(std::uint64_t size) {
  if (is_lost() || size != expected_) return;
  if (reply_lowers()) {
    high_ = expected_;
    reply_ = Reply::resizes;
  }
  low_ = expected_;
  trust_ = Trust::guarded;
  check();
}

void KernelSize::lose_track(std::uint64_t size) {
  low_ = std::min(low_, size);
  may_reach(size);
  trust_ = Trust::lost;
  if (reply_lowers()) reply_ = Reply::resizes;
  check();
}

void KernelSize::start_over(std::uint64_t size) {
  low_ = expected_ = high_ = size;
  trust_ = Trust::guarded;
  reply_ = Reply::none;
}

void KernelSize::prepare_raise(std::uint64_t size) {
  CHECK_INVARIANT(call_ == Call::none);
  call_ = Call::preparing_raise;
  may_reach(size);
}

void KernelSize::begin_raise() {
  CHECK_INVARIANT(call_ == Call::preparing_raise);
  call_ = Call::raising;
}

void KernelSize::end_raise(std::uint64_t size) {
  CHECK_INVARIANT(call_ == Call::raising);
  call_ = Call::none;
  low_ = std::max(low_, size);
  may_reach(size);
  if (size >= expected_) {
    expected_ = size;
    if (!is_lost()) trust_ = Trust::guarded;
  }
  check();
}

void KernelSize::begin_lowering(std::uint64_t size) {
  CHECK_INVARIANT(call_ == Call::none);
  call_ = Call::lowering;
  may_reach(size);
}

void KernelSize::saw_lowered(std::uint64_t size) {
  CHECK_INVARIANT(call_ == Call::lowering);
  low_ = expected_ = high_ = size;
}

void KernelSize::end_lowering(std::uint64_t size, bool applied) {
  CHECK_INVARIANT(call_ == Call::lowering);
  call_ = Call::none;
  if (applied)
    start_over(size);
  else
    lose_track(size);
}

KernelSize::Plan KernelSize::plan(std::uint64_t size, Goal goal, Writers writers) const {
  const bool lowers = goal == Goal::exact && (is_lost() || high_ > size);
  if (!lowers && size <= low_) return {};
  // A peek proves a raise only if no reply can reach that size.
  const bool any_write_interferes = lowers || is_lost() || size <= expected_;
  // The kernel discards every attribute reply until it has applied a truncate's. A raise evicts a page: an unseen
  // truncate would hold its write-back, and then wait for the raise.
  const bool needs_pin = (lowers && (writers.truncate || writers.beside_readers)) || writers.dirty_pages ||
                         reply_ != Reply::none || (any_write_interferes ? writers.any : writers.buffered);
  return {.step = lowers ? Plan::Step::lower : Plan::Step::raise, .needs_pin = needs_pin};
}

bool KernelSize::may_be_settled_by_reply(std::uint64_t size, Goal goal) const {
  return reply_lowers() ? goal == Goal::exact : trust_ == Trust::exposed && size == expected_;
}

KernelSize::Saved KernelSize::save() const {
  return {.low = low_,
          .expected = expected_,
          .high = high_,
          .exposed = trust_ == Trust::exposed,
          .lowering = reply_lowers(),
          .overwritten = reply_sets_size(),
          .truncates_pages = reply_drops_pages(),
          .unsure = is_lost()};
}

KernelSize KernelSize::restore(const Saved& saved) {
  KernelSize size(saved.expected);
  size.low_ = std::min(saved.low, saved.expected);
  size.may_reach(saved.high);
  if (saved.exposed) size.trust_ = Trust::exposed;
  if (saved.overwritten) size.reply_ = Reply::repeats;
  if (saved.truncates_pages) size.reply_ = saved.overwritten ? Reply::resizes : Reply::drops_pages;
  if (saved.lowering) size.reply_ = Reply::lowers;
  if (saved.unsure) size.lose_track(saved.expected);
  return size;
}

}  // namespace corral
