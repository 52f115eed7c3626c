#include "fs/core/idle_glocks.h"

#include <algorithm>
#include <utility>

namespace corral {

namespace {
constexpr Duration kBetweenIdleSweeps = std::chrono::seconds(30);
constexpr Duration kIdleAfterVisit = std::chrono::minutes(2);
constexpr Duration kIdleAfterReturn = std::chrono::hours(1);
/// A sweep pauses after so many entries of the table, and while so many glocks are changing their mode.
constexpr std::size_t kSweptAtOnce = 512;
constexpr Duration kBetweenSweepSteps = std::chrono::milliseconds(1);
/// The releases of a sweep have mostly completed by then.
constexpr Duration kReleasesTake = std::chrono::seconds(1);
constexpr unsigned kReturningBits = 22;
}  // namespace

IdleGlocks::IdleGlocks(Volume& volume, InodeTable& inodes)
    : volume_(volume), inodes_(inodes), stopped_(volume.executor), work_(volume.executor) {}

/// A node that is alone blocks nobody. During a recovery, a released glock could not be had again.
bool IdleGlocks::may_release() const {
  const LockSpace& locks = volume_.glocks.lock_space();
  return !stopped_.is_set() && !volume_.withdrawn && locks.nodes() > 1 && locks.certain() && !locks.awaits_recovery();
}

Task<void> IdleGlocks::run() {
  Executor& executor = volume_.executor;
  while (!co_await stopped_.wait_until(executor.now() + kBetweenIdleSweeps - kReleasesTake)) {
    if (executor.now() >= next_hour_) {
      returning_[1] = std::exchange(returning_[0], {});
      next_hour_ = executor.now() + kIdleAfterReturn;
    }
    co_await sweep();
    co_await stopped_.wait_until(executor.now() + kReleasesTake);
    if (may_release()) volume_.glocks.lock_space().tidy();
  }
}

Task<void> IdleGlocks::sweep() {
  for (std::size_t position = 0; may_release();) {
    if (volume_.glocks.changes() >= kSweptAtOnce) {
      co_await stopped_.wait_until(volume_.executor.now() + 10 * kBetweenSweepSteps);
      continue;
    }
    std::vector<GlockName> due;
    const bool has_more = volume_.glocks.visit(position, kSweptAtOnce, [&](Glock& glock) {
      if (is_due(glock)) due.push_back(glock.name());
    });
    for (const GlockName name : due)
      release(name);
    if (!has_more) break;
    co_await stopped_.wait_until(volume_.executor.now() + kBetweenSweepSteps);
  }
}

bool IdleGlocks::has_been_idle(const Glock& glock) {
  const Duration idle = volume_.executor.recent() - glock.used_at();
  if (idle >= kIdleAfterReturn) return true;
  const std::size_t place = (glock.name().number * 0x9E3779B97F4A7C15U) >> (64 - kReturningBits);
  const bool has_returned = std::ranges::any_of(returning_, [place](auto& set) { return !set.empty() && set[place]; });
  if (!has_returned && idle < kIdleAfterVisit) return false;
  returning_[0].resize(std::size_t{1} << kReturningBits);
  returning_[0][place] = true;
  return !has_returned;
}

/// A file's inode glock stands for its other two, because a cached read takes no data glock.
bool IdleGlocks::is_due(Glock& glock) {
  const GlockName name = glock.name();
  if (glock.is_worked_on() || glock.held_by_anyone() || glock.contended()) return false;
  switch (name.type) {
    case GlockType::resource_group:
      return glock.node_mode() != GlockMode::unlocked && has_been_idle(glock);
    case GlockType::inode:
      if (inodes_.is_in_use(BlockNo(name.number))) return false;
      return glock.idleness() == Glock::Idleness::used ? has_been_idle(glock)
                                                       : glock.idleness() != Glock::Idleness::kept;
    case GlockType::iopen:
    case GlockType::data:
      return volume_.glocks.find({GlockType::inode, name.number}) == nullptr;
    default:
      return false;
  }
}

/// The iopen glock is held until the kernel has evicted the inode, which it declines for one that is in use. A
/// directory may be in use only by a negative dentry, so it is then treated like an inode of an earlier incarnation.
void IdleGlocks::release(GlockName name) {
  GlockTable& glocks = volume_.glocks;
  if (name.type != GlockType::inode) return glocks.release(name);
  const BlockNo address(name.number);
  const GlockRef glock = glocks.get(name.type, name.number);
  if (glock->idleness() == Glock::Idleness::evicting) {
    inodes_.unpin_directory(address);
    glock->set_idleness(Glock::Idleness::kept);
  } else {
    const bool is_evicted = !inodes_.is_pinned(address) || !glocks.on_idle || glocks.on_idle(address);
    glock->set_idleness(is_evicted ? Glock::Idleness::evicting : Glock::Idleness::released);
  }
  for (const GlockType type : {GlockType::data, GlockType::inode, GlockType::iopen})
    glocks.release({type, name.number});
}

}  // namespace corral
